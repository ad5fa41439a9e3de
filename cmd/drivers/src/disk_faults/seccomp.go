// Intercepts the system calls of a process with seccomp_unotify(2), below all of its libraries and for all of its threads.

package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"
)

const (
	thisProgram = "/proc/self/exe"
	// launcherName is the name under which this program calls launch.
	launcherName = "launcher"
)

// From linux/prctl.h, linux/seccomp.h, fcntl.h and poll.h.
const (
	setNoNewPrivileges = 38
	setModeFilter      = 1
	flagNewListener    = 8
	returnNotify       = 0x7fc00000
	returnAllow        = 0x7fff0000
	ioctlReceive       = 0xc0502100
	ioctlSend          = 0xc0182101
	ioctlSetFlags      = 0x40082104
	flagContinue       = 1
	flagSyncWakeUp     = 1
	atWorkingDirectory = -100
	pollIn             = 1
)

// A notification is a struct seccomp_notif: a thread that waits at the beginning of a call.
type notification struct {
	id        uint64
	thread    uint32
	_         uint32
	number    uint32
	_         uint32
	_         uint64
	arguments [6]uint64
}

// A notificationResponse is a struct seccomp_notif_resp.
type notificationResponse struct {
	id    uint64
	_     int64
	errno int32
	flags uint32
}

var interceptedCalls = func() map[uint32]callType {
	all := maps.Clone(portableCalls)
	maps.Copy(all, architectureCalls)
	return all
}()

// startIntercepted starts a command whose calls decide answers: with an error, or with 0 to run the call.
func startIntercepted(command *exec.Cmd, decide func(*notification) syscall.Errno) error {
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(sockets[0])
	command.ExtraFiles = []*os.File{os.NewFile(uintptr(sockets[1]), "socket")}
	command.Path = thisProgram
	command.Args = append([]string{launcherName}, command.Args...)
	if err := errors.Join(command.Start(), command.ExtraFiles[0].Close()); err != nil {
		return err
	}
	control := make([]byte, syscall.CmsgSpace(4))
	_, length, _, _, err := syscall.Recvmsg(sockets[0], make([]byte, 1), control, syscall.MSG_CMSG_CLOEXEC)
	// Without a message, the launcher ends, and the log has its error.
	if length > 0 {
		go answerCalls(uintptr(binary.NativeEndian.Uint32(control[syscall.CmsgLen(0):])), decide)
	}
	return err
}

// launch runs in the child of startIntercepted. It installs the filter, sends its listener, and becomes the command.
func launch(arguments []string) error {
	// The filter belongs to one thread.
	runtime.LockOSThread()
	const compare = syscall.BPF_JMP | syscall.BPF_JEQ | syscall.BPF_K
	filter := []syscall.SockFilter{{Code: syscall.BPF_LD | syscall.BPF_W | syscall.BPF_ABS}}
	for number := range interceptedCalls {
		filter = append(filter,
			syscall.SockFilter{Code: compare, K: number, Jf: 1},
			syscall.SockFilter{Code: syscall.BPF_RET, K: returnNotify})
	}
	filter = append(filter, syscall.SockFilter{Code: syscall.BPF_RET, K: returnAllow})
	program := syscall.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	if _, _, errno := syscall.Syscall6(syscall.SYS_PRCTL, setNoNewPrivileges, 1, 0, 0, 0, 0); errno != 0 {
		return fmt.Errorf("prctl: %w", errno)
	}
	listener, _, errno := syscall.Syscall(sysSeccomp, setModeFilter, flagNewListener, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("seccomp: %w", errno)
	}
	// The first of exec.Cmd.ExtraFiles.
	const socket = 3
	syscall.CloseOnExec(socket)
	if err := syscall.Sendmsg(socket, []byte{0}, syscall.UnixRights(int(listener)), nil, 0); err != nil {
		return err
	}
	return syscall.Exec(arguments[0], arguments, os.Environ())
}

// answerCalls answers notifications until no thread has the filter.
func answerCalls(listener uintptr, decide func(*notification) syscall.Errno) {
	defer syscall.Close(int(listener))
	// Only faster, and missing before Linux 6.6.
	syscall.Syscall(syscall.SYS_IOCTL, listener, ioctlSetFlags, flagSyncWakeUp)
	for {
		poll := struct {
			descriptor    int32
			wanted, found int16
		}{descriptor: int32(listener), wanted: pollIn}
		if _, _, errno := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&poll)), 1, 0, 0, 0, 0); errno != 0 {
			continue
		}
		if poll.found&pollIn == 0 {
			return
		}
		// Both requests fail if a signal has interrupted the call.
		var call notification
		if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, listener, ioctlReceive, uintptr(unsafe.Pointer(&call))); errno != 0 {
			continue
		}
		response := notificationResponse{id: call.id, errno: -int32(decide(&call))}
		if response.errno == 0 {
			response.flags = flagContinue
		}
		syscall.Syscall(syscall.SYS_IOCTL, listener, ioctlSend, uintptr(unsafe.Pointer(&response)))
	}
}

func (call *notification) callType() callType {
	return interceptedCalls[call.number]
}

// procPath returns the path in /proc that belongs to the call's descriptor, in the folder "fd" or "fdinfo".
func (call *notification) procPath(folder string) string {
	index := call.callType().descriptor
	if index == none || int32(call.arguments[index]) == atWorkingDirectory {
		return fmt.Sprintf("/proc/%d/cwd", call.thread)
	}
	return fmt.Sprintf("/proc/%d/%s/%d", call.thread, folder, int32(call.arguments[index]))
}

// path returns the path of the call's file.
func (call *notification) path() string {
	var name []byte
	if index := call.callType().path; index != none {
		name, _, _ = bytes.Cut(call.readMemory(call.arguments[index], syscall.PathMax), []byte{0})
	}
	if filepath.IsAbs(string(name)) {
		return filepath.Clean(string(name))
	}
	base, _ := os.Readlink(call.procPath("fd"))
	return filepath.Join(base, string(name))
}

// readMemory returns up to length bytes of the caller's memory.
func (call *notification) readMemory(address, length uint64) []byte {
	memory, err := syscall.Open(fmt.Sprintf("/proc/%d/mem", call.thread), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer syscall.Close(memory)
	content := make([]byte, length)
	count, _ := syscall.Pread(memory, content, int64(address))
	return content[:max(count, 0)]
}
