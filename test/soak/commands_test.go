package soak

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	// requestTimeout is how long a client waits for a response before it retries.
	requestTimeout = 10 * time.Second
	// recoveryTimeout is how long anything may take after the last fault. It is generous, because
	// the machine may be busy.
	recoveryTimeout = time.Minute
	// metadataLag is how long a broker may use stale metadata after a fault.
	metadataLag = 5 * time.Second
)

// These are kctl's exit statuses.
const (
	usageStatus, notFoundStatus, existsStatus, unhealthyStatus = 2, 3, 4, 10
)

// commandResult is the output and the exit status of a command.
type commandResult struct {
	command     string
	out, stderr string
	status      int
	began       time.Time
}

func (a commandResult) String() string {
	text := strings.Join(strings.Fields(a.stderr+" "+a.out), " ")
	return fmt.Sprintf("`%s` ends with status %d: %.900s", a.command, a.status, text)
}

// commandError is a command result with which the operator cannot continue.
type commandError struct{ commandResult }

func (r commandError) Error() string { return r.String() }

func (a commandResult) err() error {
	if a.status != 0 {
		return commandError{a}
	}
	return nil
}

func errorUnless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// wait waits until done is closed. Faults begin and end meanwhile.
func (w *world) wait(done <-chan struct{}) {
	for {
		w.tick()
		select {
		case <-done:
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// sleepFor waits for the duration of a fault or of an operator's action. Faults begin and end
// meanwhile.
func (w *world) sleepFor(d time.Duration) {
	done := make(chan struct{})
	time.AfterFunc(d, func() { close(done) })
	w.wait(done)
}

// retryUntil repeats try until it succeeds. If it still fails long after the last fault, the
// invariant is violated and the world is aborted.
func (w *world) retryUntil(c invariant, try func() error) {
	for began, tries := time.Now(), 1; ; tries++ {
		err := try()
		if err == nil {
			return
		}
		if w.fault == nil && tries >= 3 && time.Since(began) > recoveryTimeout && time.Since(w.healed) > recoveryTimeout {
			w.reportTimeout(c, "a dead end", err)
			w.abortRun()
		}
		w.sleepFor(300 * time.Millisecond)
	}
}

// retryFor repeats try until it succeeds, or until an attempt fails that began after d had passed.
func (w *world) retryFor(d time.Duration, try func() error) error {
	for deadline := time.Now().Add(d); ; w.sleepFor(300 * time.Millisecond) {
		last := time.Now().After(deadline)
		if err := try(); err == nil || last {
			return err
		}
	}
}

// runKctl runs kctl once, as the administrator of a site if there is one.
func (w *world) runKctl(s *site, args ...string) commandResult {
	return w.execute(s, "kctl "+strings.Join(args, " "), exec.Command(w.binaryUnderTest, args...))
}

// runShellLine runs a command line that kctl has printed, in a shell.
func (w *world) runShellLine(s *site, line string) commandResult {
	return w.execute(s, line, exec.Command("/bin/sh", "-c", `kctl() { "$0" "$@"; }; `+line, w.binaryUnderTest))
}

func (w *world) execute(s *site, line string, cmd *exec.Cmd) commandResult {
	cmd.Env = append(append(os.Environ(), w.environment()...), "GOMAXPROCS=1", "GOGC=400") // to start cheaply
	if s != nil {
		cmd.Env = append(cmd.Env, "KCTL_BOOTSTRAP_SERVER="+strings.Join(s.seeds, ","),
			"KCTL_COMMAND_CONFIG="+w.adminConfigPath(s))
	}
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	cmd.WaitDelay = requestTimeout // the child of a shell survives the kill
	began := time.Now()
	w.must(cmd.Start())
	hung := time.AfterFunc(2*recoveryTimeout, func() { _ = cmd.Process.Kill() })
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = cmd.Wait() // the exit status is read below
	}()
	defer func() { // also runs when the world is aborted during the wait
		hung.Stop()
		_ = cmd.Process.Kill()
		<-done
	}()
	w.wait(done)
	a := commandResult{line, out.String(), stderr.String(), cmd.ProcessState.ExitCode(), began}
	w.logCommand(s, a)
	return a
}

// kctl runs a command until it succeeds, as an operator would during a fault. An attempt that has
// failed may have taken effect, so a later one may find that there is nothing left to do.
func (w *world) kctl(s *site, args ...string) (a commandResult) {
	w.logStep("%s: kctl %s", s.name, strings.Join(args, " "))
	again := false
	w.retryUntil(invRecovery, func() error {
		a = w.runKctl(s, args...)
		if a.status == usageStatus {
			w.abortWithViolation(invRecovery, "%v", a)
		}
		creates := slices.Contains(args, "create")
		removes := slices.Contains(args, "delete") || slices.Contains(args, "decommission")
		if again && (creates && a.status == existsStatus || removes && a.status == notFoundStatus) {
			return nil
		}
		again = true
		return a.err()
	})
	return a
}

// decode reads the output of a command with `-o json`.
func decode[T any](w *world, a commandResult) (result T) {
	if err := json.Unmarshal([]byte(a.out), &result); err != nil {
		w.abortWithViolation(invAccurateStatus, "%v: %v", err, a)
	}
	return result
}

// effectMissingError describes what a client sees instead of a command's effect.
type effectMissingError struct{ error }

// assertEffect returns an effectMissingError unless ok.
func assertEffect(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return effectMissingError{fmt.Errorf(format, args...)}
}

// expectEffect requires that a new client sees the effect of a command that has just succeeded. The
// first response counts. Only around a fault may a broker that was unavailable return stale
// responses for a while.
func (w *world) expectEffect(s *site, done commandResult, effect clientWork) {
	w.retryUntil(invAccurateStatus, func() error {
		err := w.withClient(s, admin, effect)
		if _, ok := errors.AsType[effectMissingError](err); !ok {
			return err
		}
		err = fmt.Errorf("`%s` is done, but %w", done.command, err)
		if w.disturbed(done.began.Add(-metadataLag)) {
			return err
		}
		w.reportViolations(invAccurateStatus, s.name, err.Error())
		return nil
	})
	w.tally.add("judged", "effects", 1)
}
