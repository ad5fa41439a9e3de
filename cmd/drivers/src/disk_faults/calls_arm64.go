// The numbers of system calls on aarch64.

package main

import "syscall"

const sysSeccomp = 277

var architectureCalls = map[uint32]callType{
	syscall.SYS_FSTATAT: {"stat", 0, 1, none},

	276: {"rename", 2, 3, none},  // renameat2
	285: {"copy", 2, none, none}, // copy_file_range
	286: {"read", 0, none, none}, // preadv2
	287: {"writev", 0, none, 3},  // pwritev2
	291: {"stat", 0, 1, none},    // statx
}
