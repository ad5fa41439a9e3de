// Cases in which a file of the repo is damaged while the node is not running.

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// stateParts is the number of parts of a copy of the state, each of which is damaged. Other files have one part.
	stateParts = 5
	// edgeSize is the number of bytes at the beginning and the end of a file that are parts of their own.
	edgeSize = 16
)

// repairCommand matches what a node must name if it has no intact copy of its state.
var repairCommand = regexp.MustCompile(`pop (--repo \S+ )?repair`)

// damages return a file's bytes with a damage at an offset.
var damages = map[string]func(bytes []byte, offset int) []byte{
	"flip": func(bytes []byte, offset int) []byte {
		bytes[offset] ^= 1 << (offset % 8)
		return bytes
	},
	"zero": func(bytes []byte, offset int) []byte {
		page := offset - offset%pageSize
		clear(bytes[page:min(page+pageSize, len(bytes))])
		return bytes
	},
	"cut": func(bytes []byte, offset int) []byte { return bytes[:offset] },
}

// A damage is one of damages, in the same part of one or two files.
type damage struct {
	kind  string
	files []string
	// "head", "end", or the number of a part.
	part string
	seed uint64
}

// damageCases returns the cases for the files of a prepared repo.
func (search *search) damageCases(from ending) ([]testCase, error) {
	targets, err := damageTargets(search.prepared[from].node.repo())
	var cases []testCase
	for label, files := range targets {
		parts := []string{"head", "1"}
		if isStateCopy(files[0]) {
			parts = append(parts, "end")
			for part := 2; part <= stateParts; part++ {
				parts = append(parts, fmt.Sprint(part))
			}
		}
		for kind := range damages {
			for _, part := range parts {
				name := strings.Join([]string{string(from), kind, label, part}, ":")
				damage := damage{kind: kind, files: files, part: part, seed: search.hash(name)}
				group := name
				if !contentFiles.MatchString(fileKind(files[0])) {
					group = fmt.Sprint(from, kind, fileKind(files[0]))
				}
				cases = append(cases, testCase{name: name, group: group, from: from, run: damage.run})
			}
		}
	}
	return cases, err
}

// damageTargets returns the files to damage, by their labels: each file, and both copies of a state together.
func damageTargets(repo string) (map[string][]string, error) {
	kinds := map[string][]string{}
	err := fs.WalkDir(os.DirFS(repo), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			kinds[fileKind(file)] = append(kinds[fileKind(file)], file)
		}
		return err
	})
	targets := map[string][]string{}
	for kind, files := range kinds {
		targets[kind] = files[:1]
		for index, file := range files[1:] {
			targets[fmt.Sprint(kind, "@", index+2)] = []string{file}
		}
		if path.Base(kind) == "journal" {
			database := path.Join(path.Dir(kind), "db")
			targets[database+"+journal"] = []string{database, kind}
		}
	}
	return targets, err
}

func isInState(file string) bool {
	return path.Base(path.Dir(file)) == "state"
}

func isStateCopy(file string) bool {
	return isInState(file) && (path.Base(file) == "db" || path.Base(file) == "journal")
}

// offset chooses a byte in the damage's part of a file. Zeros count as unused.
func (d damage) offset(file string, content []byte) int {
	var used []int
	for offset, value := range content {
		if value != 0 {
			used = append(used, offset)
		}
	}
	random := rand.New(rand.NewPCG(d.seed, 0))
	if len(used) == 0 {
		return random.IntN(len(content))
	}
	edge := min(edgeSize, len(used))
	switch {
	case d.part == "head" && d.kind == "cut":
		return 0
	case d.part == "head":
		return used[random.IntN(edge)]
	case d.part == "end":
		return used[len(used)-1-random.IntN(edge)]
	case !isStateCopy(file):
		return used[random.IntN(len(used))]
	}
	part, _ := strconv.Atoi(d.part)
	return used[((part-1)*len(used)+random.IntN(len(used)))/stateParts]
}

// apply damages the files, and returns the places. There are none if no byte has changed.
func (d damage) apply(repo string) (places []string, err error) {
	for _, file := range d.files {
		intact, err := os.ReadFile(filepath.Join(repo, file))
		if err != nil || len(intact) == 0 {
			return nil, err
		}
		offset := d.offset(file, intact)
		damaged := damages[d.kind](slices.Clone(intact), offset)
		if bytes.Equal(damaged, intact) {
			return nil, nil
		}
		if err := os.WriteFile(filepath.Join(repo, file), damaged, 0); err != nil {
			return nil, err
		}
		places = append(places, fmt.Sprintf("%s at %d of %d", file, offset, len(intact)))
	}
	return places, nil
}

func (d damage) run(s *session) outcome {
	places, err := d.apply(s.node.repo())
	if err != nil {
		return failure("before the fault: %v", err)
	}
	if places == nil {
		return outcome{verdict: notReached}
	}
	blocks := s.confirmed.pinnedBlocks()
	intact := storedBlocks(s.node.repo(), blocks)
	result := d.judge(s)
	s.close()
	remaining := storedBlocks(s.node.repo(), blocks)
	deleted := slices.DeleteFunc(intact, func(name string) bool { return slices.Contains(remaining, name) })
	switch {
	case result.verdict == failed:
	case len(deleted) > d.maxLostRoots():
		result = failure("intact pinned blocks are deleted: %s", strings.Join(deleted, ", "))
	case result.verdict != whole && len(d.files) == 1 && isInState(d.files[0]):
		result = failure("the state does not heal: %s", result.reason)
	}
	result.reason += " (" + strings.Join(places, ", ") + ")"
	return result
}

// maxLostRoots returns the number of roots that can lose the block that links to their file.
func (d damage) maxLostRoots() int {
	switch {
	case path.Ext(d.files[0]) != ".seg":
		return 0
	case d.kind == "flip":
		return 1
	}
	// A page or a tail can end one record of a root, and begin one of the next.
	return 2
}

// judge starts the node twice. Between the starts, it works, compacts and is killed, which makes it rebuild its index.
func (d damage) judge(s *session) outcome {
	result := d.startAndCheck(s)
	if result.verdict == failed || !s.node.isRunning() {
		return result
	}
	if recovery := s.awaitRecovery(s.work); recovery.verdict == failed {
		return recovery
	} else if result.verdict == whole {
		result = recovery
	}
	// The node may refuse to delete anything.
	if err := s.compact(); isViolation(err) {
		return failure("%v", err)
	}
	s.node.kill()
	second := d.startAndCheck(s)
	switch {
	case second.verdict == failed:
		return failure("after a restart: %s", second.reason)
	case result.verdict == needsRestart && s.node.isRunning() && s.retry(s.work) != nil:
		// No restart helps, so the operator must learn what to do.
		if found := s.node.doctorErrors(); !d.isNamedIn(found) {
			return failure("stuck after a restart: %s; doctor: %s", result.reason, found)
		}
		return outcome{verdict: reported, reason: result.reason}
	case result.verdict == whole:
		return second
	}
	return result
}

// startAndCheck starts the node, which must have all that it has confirmed, or say what it lacks.
func (d damage) startAndCheck(s *session) outcome {
	if err := s.start(); err != nil {
		if errors.As(err, new(refusal)) && d.isNamedIn(err.Error()) {
			return outcome{verdict: reported, reason: err.Error()}
		}
		return failure("no start, and the file is not named: %v", err)
	}
	result := outcome{verdict: whole}
	err := s.retry(func() error {
		var lost losses
		if err := s.check(); !errors.As(err, &lost) {
			return err
		}
		found := s.node.doctorErrors()
		silent := slices.DeleteFunc(lost, func(loss loss) bool { return strings.Contains(found, loss.name) })
		if len(silent) > 0 && !d.isNamedIn(found) {
			return fmt.Errorf("silent loss: %w; doctor: %q", silent, found)
		}
		result = outcome{verdict: reported, reason: found}
		return nil
	})
	if err != nil {
		return failure("%v", err)
	}
	return result
}

// isNamedIn reports whether a message names the damaged file, or the command for two damaged ones.
func (d damage) isNamedIn(message string) bool {
	if len(d.files) > 1 {
		return repairCommand.MatchString(message)
	}
	// A name like "format" is also a word.
	if !strings.ContainsAny(d.files[0], "./") {
		return strings.Contains(message, "repo/"+d.files[0]) || strings.Contains(message, "file `"+d.files[0]+"`")
	}
	return strings.Contains(message, d.files[0])
}

// storedBlocks returns the names of the blocks whose bytes are in a file of the block stores.
func storedBlocks(repo string, blocks map[string][]byte) (names []string) {
	var stored []byte
	for _, folder := range []string{"blocks", "private/blocks"} {
		filepath.WalkDir(filepath.Join(repo, folder), func(file string, _ fs.DirEntry, _ error) error {
			// A folder has no bytes.
			content, _ := os.ReadFile(file)
			stored = append(stored, content...)
			return nil
		})
	}
	for _, name := range sortedKeys(blocks) {
		if bytes.Contains(stored, blocks[name]) {
			names = append(names, name)
		}
	}
	return names
}
