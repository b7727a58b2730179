package life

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
	// requestTime is how long a client waits for an answer before it tries again.
	requestTime = 10 * time.Second
	// patience is how long anything may take after the last fault. It is far more than is needed,
	// because the machine may be busy.
	patience = time.Minute
	// catchingUp is how long a broker may go by old metadata after a fault.
	catchingUp = 5 * time.Second
)

// These are kctl's exit statuses.
const (
	usageStatus, notFoundStatus, existsStatus, unhealthyStatus = 2, 3, 4, 10
)

// answer is what a command has told.
type answer struct {
	command   string
	out, said string
	status    int
	began     time.Time
}

func (a answer) String() string {
	text := strings.Join(strings.Fields(a.said+" "+a.out), " ")
	return fmt.Sprintf("`%s` ends with status %d: %.900s", a.command, a.status, text)
}

// refusal is an answer that the operator cannot go on with.
type refusal struct{ answer }

func (r refusal) Error() string { return r.String() }

func (a answer) err() error {
	if a.status != 0 {
		return refusal{a}
	}
	return nil
}

func unless(ok bool, format string, args ...any) error {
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

// pass lets time go by: how long a fault lasts, or how long the operator takes.
func (w *world) pass(d time.Duration) {
	done := make(chan struct{})
	time.AfterFunc(d, func() { close(done) })
	w.wait(done)
}

// until repeats try until it succeeds. If it still fails long after the last fault, the claim is
// false and this world cannot go on.
func (w *world) until(c claim, try func() error) {
	for began, tries := time.Now(), 1; ; tries++ {
		err := try()
		if err == nil {
			return
		}
		if w.fault == nil && tries >= 3 && time.Since(began) > patience && time.Since(w.healed) > patience {
			w.tooLate(c, "a dead end", err)
			w.end()
		}
		w.pass(300 * time.Millisecond)
	}
}

// within repeats try until it succeeds, or an attempt fails that began after the given time.
func (w *world) within(d time.Duration, try func() error) error {
	for deadline := time.Now().Add(d); ; w.pass(300 * time.Millisecond) {
		last := time.Now().After(deadline)
		if err := try(); err == nil || last {
			return err
		}
	}
}

// run runs kctl once, as the administrator of a site if there is one.
func (w *world) run(s *site, args ...string) answer {
	return w.execute(s, "kctl "+strings.Join(args, " "), exec.Command(w.subject, args...))
}

// paste gives a printed command line to the shell.
func (w *world) paste(s *site, line string) answer {
	return w.execute(s, line, exec.Command("/bin/sh", "-c", `kctl() { "$0" "$@"; }; `+line, w.subject))
}

func (w *world) execute(s *site, line string, cmd *exec.Cmd) answer {
	cmd.Env = append(append(os.Environ(), w.environment()...), "GOMAXPROCS=1", "GOGC=400") // to start cheaply
	if s != nil {
		cmd.Env = append(cmd.Env, "KCTL_BOOTSTRAP_SERVER="+strings.Join(s.seeds, ","),
			"KCTL_COMMAND_CONFIG="+w.login(s))
	}
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	cmd.WaitDelay = requestTime // the child of a shell outlives the kill
	began := time.Now()
	w.check(cmd.Start())
	hung := time.AfterFunc(2*patience, func() { _ = cmd.Process.Kill() })
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = cmd.Wait() // the status tells
	}()
	defer func() { // also when a dead end ends the wait
		hung.Stop()
		_ = cmd.Process.Kill()
		<-done
	}()
	w.wait(done)
	a := answer{line, out.String(), said.String(), cmd.ProcessState.ExitCode(), began}
	w.record(s, a)
	return a
}

// kctl runs a command until it succeeds, as an operator would during a fault. An attempt that has
// failed may have taken effect, so a later one may find that there is nothing left to do.
func (w *world) kctl(s *site, args ...string) (a answer) {
	w.tell("%s: kctl %s", s.name, strings.Join(args, " "))
	again := false
	w.until(recovers, func() error {
		a = w.run(s, args...)
		if a.status == usageStatus {
			w.deadEnd(recovers, "%v", a)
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
func decode[T any](w *world, a answer) (result T) {
	if err := json.Unmarshal([]byte(a.out), &result); err != nil {
		w.deadEnd(truthful, "%v: %v", err, a)
	}
	return result
}

// untrue is what a client sees instead of a command's effect.
type untrue struct{ error }

// holds returns untrue unless ok.
func holds(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return untrue{fmt.Errorf(format, args...)}
}

// expect demands that a new client sees the effect of a command that has just succeeded. The first
// answer counts. Only around a fault may a broker that was away give old ones for a while.
func (w *world) expect(s *site, done answer, effect clientWork) {
	w.until(truthful, func() error {
		err := w.as(s, admin, effect)
		if _, ok := errors.AsType[untrue](err); !ok {
			return err
		}
		err = fmt.Errorf("`%s` is done, but %w", done.command, err)
		if w.disturbed(done.began.Add(-catchingUp)) {
			return err
		}
		w.refute(truthful, s.name, err.Error())
		return nil
	})
	w.tally.add("judged", "effects", 1)
}
