// Package subprocess runs programs that must neither outlive this process nor pass a deadline.
//
// A process that is killed or stopped can enforce nothing. So a second process, the guard, learns
// through a pipe which program runs and for how long it may. It kills the program's process group
// when that time is over or the pipe closes. The guard is this executable, whose main function must
// call RunSupervisor if IsSupervisor says so.
//
// The guard also witnesses signals. Like the program it has a session of its own, so a signal for
// this process or its group reaches neither, and one for all processes of a service reaches both.
package subprocess

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

const (
	supervisorArg = "__guard"
	// signalQuery takes the place of a process id in a line that asks whether the guard has had a signal.
	signalQuery = -1
)

// IsSupervisor reports whether a command line, with the executable's name, is that of a guard.
func IsSupervisor(args []string) bool { return len(args) == 2 && args[1] == supervisorArg }

// RunSupervisor is the work of the guard. Each line of its input is a question, or replaces the order before
// it with a program's process id, or 0 for none, and the nanoseconds that it has left.
func RunSupervisor() {
	signals := catchSignals() // it ends with its input
	commands, kill := bufio.NewReader(os.Stdin), func() {}
	for timer := time.AfterFunc(0, kill); ; {
		var pid int
		var left time.Duration
		if _, err := fmt.Fscanln(commands, &pid, &left); err != nil {
			kill()
			return
		}
		if pid == signalQuery {
			caught := signals
			signals = catchSignals()
			signal.Stop(caught) // waits for a signal that is on its way to the channel
			_, _ = fmt.Fprintln(os.Stdout, len(caught) > 0)
			continue
		}
		timer.Stop()
		kill = func() {
			if pid > 1 {
				signalGroup(pid, syscall.SIGKILL)
			}
		}
		timer = time.AfterFunc(left, kill)
	}
}

// catchSignals includes SIGPIPE, with which an answer to a dead owner would end the guard too early.
func catchSignals() chan os.Signal {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	return c
}

// Runner runs one program at a time.
type Runner struct {
	supervisor *exec.Cmd
	commands   io.WriteCloser
	replies    io.Reader
}

// New starts the guard.
func New() (*Runner, error) {
	l := &Runner{}
	if err := l.startSupervisor(); err != nil {
		return nil, fmt.Errorf("failed to start the supervisor process: %w", err)
	}
	return l, nil
}

func (l *Runner) startSupervisor() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	l.supervisor = &exec.Cmd{Path: self, Args: []string{"kctl", supervisorArg}, SysProcAttr: newSession()}
	if l.commands, err = l.supervisor.StdinPipe(); err != nil {
		return err
	}
	if l.replies, err = l.supervisor.StdoutPipe(); err != nil {
		return err
	}
	if err := l.supervisor.Start(); err != nil {
		return err
	}
	_, err = l.querySignalled() // waits until the guard is ready
	return err
}

// Signalled reports whether the guard has had a signal since the last call, or has been killed.
func (l *Runner) Signalled() bool {
	signalled, err := l.querySignalled()
	return signalled || err != nil
}

func (l *Runner) querySignalled() (signalled bool, err error) {
	if err = l.send(signalQuery, 0); err == nil {
		_, err = fmt.Fscanln(l.replies, &signalled)
	}
	return signalled, err
}

// Close ends the guard, which kills a program that still runs.
func (l *Runner) Close() {
	_ = l.commands.Close()
	_ = l.supervisor.Wait()
}

func (l *Runner) send(pid int, left time.Duration) error {
	_, err := fmt.Fprintln(l.commands, pid, int64(left))
	return err
}

// Program is a started program with its process group. The last call must be Kill or Detach.
type Program struct {
	runner *Runner
	cmd    *exec.Cmd
	ended  chan struct{}
}

// Start starts a program that may run until a deadline. Its input is a file, because a pipe would
// end early, and without an error, if this process died.
func (l *Runner) Start(cmd *exec.Cmd, input []byte, deadline time.Time) (*Program, error) {
	if err := l.send(0, 0); err != nil {
		return nil, fmt.Errorf("the supervisor process has exited: %w", err)
	}
	file, discard, err := tempInputFile()
	if err != nil {
		return nil, err
	}
	cmd.Stdin, cmd.SysProcAttr = file, programAttributes()
	if _, err = file.WriteAt(input, 0); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		discard()
		return nil, err
	}
	p := &Program{runner: l, cmd: cmd, ended: make(chan struct{})}
	p.SetDeadline(deadline)
	go func() {
		defer close(p.ended)
		_ = cmd.Wait() // State has the outcome
		discard()
	}()
	return p, nil
}

// SetDeadline sets a new deadline.
func (p *Program) SetDeadline(deadline time.Time) {
	_ = p.runner.send(p.cmd.Process.Pid, time.Until(deadline)) // the next Start reports a dead guard
}

// Done is closed when the program has ended.
func (p *Program) Done() <-chan struct{} { return p.ended }

// State waits for the program, and returns how it has ended.
func (p *Program) State() *os.ProcessState {
	<-p.ended
	return p.cmd.ProcessState
}

// Signal sends a signal to the process group.
func (p *Program) Signal(sig syscall.Signal) {
	select {
	case <-p.ended:
		if !groupIDValidAfterExit {
			return
		}
	default:
	}
	signalGroup(p.cmd.Process.Pid, sig)
}

// Kill kills what is left of the process group, and waits for the program.
func (p *Program) Kill() {
	p.Signal(syscall.SIGKILL)
	p.Detach()
}

// Detach waits for the program. Processes that it has left behind live on.
func (p *Program) Detach() {
	<-p.ended
	_ = p.runner.send(0, 0) // the next Start reports a dead guard
}
