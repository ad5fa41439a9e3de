// The numbers of system calls on x86-64.

package main

import "syscall"

const sysSeccomp = 317

var architectureCalls = map[uint32]callType{
	syscall.SYS_OPEN:       {"open", none, 0, 1},
	syscall.SYS_STAT:       {"stat", none, 0, none},
	syscall.SYS_LSTAT:      {"stat", none, 0, none},
	syscall.SYS_NEWFSTATAT: {"stat", 0, 1, none},
	syscall.SYS_MKDIR:      {"mkdir", none, 0, none},
	syscall.SYS_RMDIR:      {"unlink", none, 0, none},
	syscall.SYS_UNLINK:     {"unlink", none, 0, none},
	syscall.SYS_RENAME:     {"rename", none, 1, none},
	syscall.SYS_LINK:       {"link", none, 1, none},
	syscall.SYS_CHMOD:      {"chmod", none, 0, none},

	316: {"rename", 2, 3, none},  // renameat2
	326: {"copy", 2, none, none}, // copy_file_range
	327: {"read", 0, none, none}, // preadv2
	328: {"writev", 0, none, 3},  // pwritev2
	332: {"stat", 0, 1, none},    // statx
}
