// The outcome of a case, and the wait for a node to recover.

package main

import (
	"fmt"
	"time"
)

// A verdict is a kind of outcome.
type verdict string

const (
	// All that was confirmed is there, and the node works.
	whole verdict = "whole"
	// The node names the damage when it refuses to start, or in doctor.
	reported verdict = "reported"
	// The node has ended or its probes fail, and it is whole after a restart.
	needsRestart verdict = "needs a restart"
	// The step did not make the call this time, or the damage changed no byte.
	notReached verdict = "not reached"
	failed     verdict = "FAULT"
)

var verdicts = []verdict{whole, reported, needsRestart, notReached, failed}

type outcome struct {
	verdict verdict
	reason  string
}

func failure(format string, values ...any) outcome {
	return outcome{verdict: failed, reason: fmt.Sprintf(format, values...)}
}

// minAttempts keeps a machine on which one attempt takes the whole timeout from causing a false alarm.
const minAttempts = 5

// retry repeats an attempt until it succeeds, finds a violation, or the time for a recovery is over.
func (s *session) retry(attempt func() error) error {
	begun := time.Now()
	for count := 1; ; count++ {
		err := attempt()
		isOver := count >= minAttempts && time.Since(begun) > s.timeout
		if err == nil || isViolation(err) || isOver || !s.node.isRunning() || !s.node.passesProbe("/livez") {
			return err
		}
		time.Sleep(min(100*time.Millisecond<<min(count, 6), s.timeout/8))
	}
}

// awaitRecovery judges a node whose fault is over: the attempt must succeed without help, or the probes must fail.
func (s *session) awaitRecovery(attempt func() error) outcome {
	err := s.retry(attempt)
	switch {
	case err == nil:
		return outcome{verdict: whole}
	case isViolation(err):
		return failure("%v", err)
	case !s.node.isRunning():
		return outcome{verdict: needsRestart, reason: "ended: " + s.node.lastError()}
	case !s.node.passesProbe("/livez"):
		return outcome{verdict: needsRestart, reason: fmt.Sprint("/livez fails: ", err)}
	case !s.node.passesProbe("/readyz"):
		return outcome{verdict: needsRestart, reason: fmt.Sprint("/readyz fails: ", err)}
	}
	return failure("stuck and healthy: %v", err)
}
