package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runOnDisk runs a shell script in an empty repo with a fault, drops the page cache, and returns the repo's file "a".
func runOnDisk(t *testing.T, fault fault, script string) string {
	repo, err := resolve(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	disk := newDisk(repo)
	disk.arm(&fault)
	command := exec.Command("/bin/sh", "-c", script+"; true")
	command.Dir = repo
	if err := startIntercepted(command, disk.decide); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(command.Wait(), disk.dropCache()); err != nil {
		t.Fatal(err)
	}
	written, _ := os.ReadFile(filepath.Join(repo, "a"))
	return string(written)
}

func TestAFaultHitsTheChosenCalls(t *testing.T) {
	// The last write to "a" is no call of the same kind, because the file has another name then.
	const script = "printf 1 >>a; printf 2 >>a; printf 3 >>a; mv a b; printf 4 >>b; mv b a"
	for extent, expected := range map[faultExtent]string{oneCall: "134", sameCalls: "14", allCalls: "1"} {
		fault := fault{call: fileCall{name: "write", file: "a"}, ordinal: 2, code: errorCodes[0], extent: extent}
		if written := runOnDisk(t, fault, script); written != expected {
			t.Errorf("extent %d: %q instead of %q", extent, written, expected)
		}
	}
}

func TestAFailedSyncLosesPagesUnlessTheyAreWrittenAgain(t *testing.T) {
	fault := fault{call: fileCall{name: "sync", file: "a"}, ordinal: 2, code: errorCodes[0]}
	for between, expected := range map[string]string{"true": "1\x00", "printf 3 >>a": "123"} {
		script := strings.Join([]string{"printf 1 >>a", "sync a", "printf 2 >>a", "sync a", between, "sync a"}, "; ")
		if written := runOnDisk(t, fault, script); written != expected {
			t.Errorf("%s: %q instead of %q", between, written, expected)
		}
	}
}
