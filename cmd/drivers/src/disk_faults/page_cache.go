// What a failed sync does on Linux: its pages count as clean, so the next sync succeeds without writing them.

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"syscall"
)

const pageSize = 4096

// A pageCache has the written files by their inodes.
type pageCache map[uint64]*cachedFile

// A cachedFile has the bytes on the disk for each page that differs in memory, by the offset of the page.
type cachedFile struct {
	// Open, so that it can be renamed, and its inode is not used again.
	file *os.File
	// The next sync writes these pages.
	dirty map[int64][]byte
	// No sync writes these pages, unless they are changed again.
	lost map[int64][]byte
}

// onSuccess notes a call that is about to run.
func (cache pageCache) onSuccess(call *notification) {
	switch call.callType().name {
	case "write", "writev":
		if cached := cache.find(call); cached != nil {
			cached.write(writeOffset(call, cached), writeLength(call))
		}
	case "sync":
		if cached := cache.find(call); cached != nil {
			clear(cached.dirty)
		}
	case "truncate":
		if cached := cache.find(call); cached != nil {
			isCut := func(page int64, _ []byte) bool { return page >= int64(call.arguments[1]) }
			maps.DeleteFunc(cached.dirty, isCut)
			maps.DeleteFunc(cached.lost, isCut)
		}
	}
}

// onFailure notes a call that gets an error.
func (cache pageCache) onFailure(call *notification) {
	if call.callType().name != "sync" {
		return
	}
	if cached := cache.find(call); cached != nil {
		maps.Copy(cached.lost, cached.dirty)
		clear(cached.dirty)
	}
}

// drop gives the lost pages the bytes that the disk has, and forgets all files.
func (cache pageCache) drop() (err error) {
	for _, cached := range cache {
		length := cached.length()
		for page, stored := range cached.lost {
			if page < length {
				_, failure := cached.file.WriteAt(stored[:min(pageSize, length-page)], page)
				err = errors.Join(err, failure)
			}
		}
		cached.file.Close()
	}
	clear(cache)
	return err
}

// find returns the file of a call, or nil for a folder.
func (cache pageCache) find(call *notification) *cachedFile {
	var status syscall.Stat_t
	if syscall.Stat(call.procPath("fd"), &status) != nil {
		return nil
	}
	if cache[status.Ino] == nil {
		file, err := os.OpenFile(call.procPath("fd"), os.O_RDWR, 0)
		if err != nil {
			return nil
		}
		cache[status.Ino] = &cachedFile{file: file, dirty: map[int64][]byte{}, lost: map[int64][]byte{}}
	}
	return cache[status.Ino]
}

// write makes the pages of a range dirty, before their bytes change.
func (cached *cachedFile) write(offset, length int64) {
	for page := offset - offset%pageSize; page < offset+length; page += pageSize {
		if stored, isLost := cached.lost[page]; isLost {
			cached.dirty[page] = stored
			delete(cached.lost, page)
		} else if cached.dirty[page] == nil {
			cached.dirty[page] = make([]byte, pageSize)
			// Zeros remain behind the end of the file.
			cached.file.ReadAt(cached.dirty[page], page)
		}
	}
}

func (cached *cachedFile) length() int64 {
	status, err := cached.file.Stat()
	if err != nil {
		return 0
	}
	return status.Size()
}

// writeOffset returns the offset at which a write begins.
func writeOffset(call *notification, cached *cachedFile) int64 {
	if index := call.callType().detail; index != none && int64(call.arguments[index]) >= 0 {
		return int64(call.arguments[index])
	}
	var position, flags int64
	text, _ := os.ReadFile(call.procPath("fdinfo"))
	fmt.Sscanf(string(text), "pos: %d\nflags: %o", &position, &flags)
	if flags&syscall.O_APPEND != 0 {
		return cached.length()
	}
	return position
}

// writeLength returns the number of bytes of a write.
func writeLength(call *notification) (length int64) {
	if call.callType().name == "write" {
		return int64(call.arguments[2])
	}
	// A struct iovec has an address and a length.
	const size = 16
	for parts := call.readMemory(call.arguments[1], call.arguments[2]*size); len(parts) >= size; parts = parts[size:] {
		length += int64(binary.NativeEndian.Uint64(parts[size/2:]))
	}
	return length
}
