// Command proxy-search sends the same exchanges to an origin directly and through zones of pop, and reports each
// difference that docs/reference/proxy.md does not allow. It also searches for requests that pass access entries
// without the right. All its connections stay on loopback.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"time"
)

type options struct {
	program   string
	authority string
	parent    string
	seed      uint64
	exchanges uint64
	replayed  int64
	jobs      int
	duration  time.Duration
	timeout   time.Duration

	skipsAccess bool
	omitsEntry  bool
}

func main() {
	var o options
	flag.StringVar(&o.program, "pop", "", "the pop program")
	flag.StringVar(&o.authority, "authority", "", "a file with one certificate authority, with which a debug build starts faster")
	flag.StringVar(&o.parent, "dir", "", "the directory for temporary repos")
	flag.Uint64Var(&o.seed, "seed", 1, "the seed of the cases")
	flag.Uint64Var(&o.exchanges, "exchanges", 100_000, "the number of exchanges through pop")
	flag.Int64Var(&o.replayed, "replay", -1, "run only the case with this number")
	flag.IntVar(&o.jobs, "jobs", 16, "the number of cases that run at once")
	flag.DurationVar(&o.duration, "duration", 0, "begin no case after this time")
	flag.DurationVar(&o.timeout, "timeout", 30*time.Second, "the time after which an exchange or a scenario counts as stuck")
	flag.BoolVar(&o.skipsAccess, "no-access", false, "skip the access cases, for a pop without access entries")
	flag.BoolVar(&o.omitsEntry, "omit-entry", false, "leave out one access entry of each host, so that the search must fail")
	flag.Parse()
	if o.program == "" || o.jobs < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(usageExitCode)
	}
	// The live heap is small, so the default would collect all the time.
	debug.SetGCPercent(400)
	hasPassed, err := run(&o)
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
	}
	if err != nil || !hasPassed {
		os.Exit(1)
	}
}

// run runs the search, and reports whether it has found no difference.
func run(o *options) (bool, error) {
	folder, err := os.MkdirTemp(o.parent, "proxy-search")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(folder)
	s := &search{options: o, network: newNetwork(o, folder), zones: allZones(), report: report{findings: map[string]*finding{}}}
	s.scenarios = allScenarioCases(s.zones)
	if s.origin, err = startOrigin(); err != nil {
		return false, err
	}
	for _, z := range s.zones {
		z.origin = s.origin.addressFor(z)
	}
	defer s.network.kill()
	if err := s.network.start(s.zones); err != nil {
		return false, err
	}
	if !o.skipsAccess {
		s.access = &accessSearch{options: o, report: &s.report}
		if err := s.access.start(s.network); err != nil {
			return false, err
		}
	}
	begun := time.Now()
	if o.replayed >= 0 {
		s.replay(uint64(o.replayed))
	} else {
		s.run()
	}
	s.report.print(o.seed)
	fmt.Printf("\nseed %d, %s\n", o.seed, s.progress(time.Since(begun)))
	if s.exchangeCount.Load()+s.scenarioCount.Load() == 0 && o.replayed < firstAccessCase {
		return false, errors.New("no case has run")
	}
	if s.access != nil {
		err = s.access.summarize()
	}
	return s.report.kinds() == 0, errors.Join(err, forAll(s.network.nodes(), (*node).check))
}
