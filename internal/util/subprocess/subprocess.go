// Package subprocess runs programs that must be killed when this process exits or when a deadline
// passes.
//
// A process that has been killed or stopped cannot enforce either rule. A Runner therefore starts a
// second process, the supervisor, and sends it the id and the remaining time of the current program
// through a pipe. The supervisor kills the program's process group when that time has elapsed or
// the pipe closes. The supervisor runs this same executable, whose main function must call
// RunSupervisor if IsSupervisor returns true.
//
// The supervisor also detects signals. Like the program, it runs in its own session. A signal that
// is sent to this process or its group reaches neither of them, and a signal that is sent to all
// processes of a service reaches both.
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
	// signalQuery is sent in place of a process id to ask whether the supervisor has received a
	// signal.
	signalQuery = -1
)

// IsSupervisor reports whether a command line, including the executable's name, is that of a
// supervisor.
func IsSupervisor(args []string) bool { return len(args) == 2 && args[1] == supervisorArg }

// RunSupervisor is the main loop of the supervisor process. Each line of its input is either a
// signalQuery or a command that replaces the previous one. A command consists of a program's
// process id, or 0 for none, and the program's remaining time in nanoseconds.
func RunSupervisor() {
	signals := catchSignals() // exit only when the input ends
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

// catchSignals also catches SIGPIPE. Otherwise, a reply to a parent that has died would terminate
// the supervisor before it has killed the program.
func catchSignals() chan os.Signal {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	return c
}

// Runner runs one program at a time under a supervisor process.
type Runner struct {
	supervisor *exec.Cmd
	commands   io.WriteCloser
	replies    io.Reader
}

// New starts a supervisor process and returns its Runner.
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
	_, err = l.querySignalled() // waits until the supervisor is ready
	return err
}

// SupervisorSignalled reports whether the supervisor has received a signal since the last call, or
// has been killed.
func (l *Runner) SupervisorSignalled() bool {
	signalled, err := l.querySignalled()
	return signalled || err != nil
}

func (l *Runner) querySignalled() (signalled bool, err error) {
	if err = l.send(signalQuery, 0); err == nil {
		_, err = fmt.Fscanln(l.replies, &signalled)
	}
	return signalled, err
}

// Close stops the supervisor, which kills the program if it is still running.
func (l *Runner) Close() {
	_ = l.commands.Close()
	_ = l.supervisor.Wait()
}

func (l *Runner) send(pid int, left time.Duration) error {
	_, err := fmt.Fprintln(l.commands, pid, int64(left))
	return err
}

// Program is a started program with its process group. The caller must finish with Kill or Detach.
type Program struct {
	runner *Runner
	cmd    *exec.Cmd
	ended  chan struct{}
}

// Start starts a program that may run until the deadline. The input is passed in a file. With a
// pipe, the program would see truncated input, and no error, if this process died.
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
		_ = cmd.Wait() // Program.Wait reports the outcome
		discard()
	}()
	return p, nil
}

// SetDeadline replaces the program's deadline.
func (p *Program) SetDeadline(deadline time.Time) {
	_ = p.runner.send(p.cmd.Process.Pid, time.Until(deadline)) // Runner.Start reports a dead supervisor
}

// Done returns a channel that is closed when the program has exited.
func (p *Program) Done() <-chan struct{} { return p.ended }

// Wait waits for the program to exit, and returns its exit status.
func (p *Program) Wait() *os.ProcessState {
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

// Kill kills the remaining processes of the group, and waits for the program to exit.
func (p *Program) Kill() {
	p.Signal(syscall.SIGKILL)
	p.Detach()
}

// Detach waits for the program to exit, and stops supervising its process group. Any child
// processes keep running.
func (p *Program) Detach() {
	<-p.ended
	_ = p.runner.send(0, 0) // Runner.Start reports a dead supervisor
}
