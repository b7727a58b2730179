package groupcmd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/shareworker"
	"github.com/karstlog/karst/internal/util/subprocess"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// rejectExitCode is the exit status with which a program rejects a record: EX_DATAERR in
	// sysexits.h.
	rejectExitCode = 65
	// idleCheckInterval is how long a worker waits without a record before it checks whether it can
	// still receive any.
	idleCheckInterval = 5 * time.Second
	// renewInterval is much shorter than a record's lock duration, because only a failed renewal
	// reveals that the lock is lost.
	renewInterval = 200 * time.Millisecond
	// maxSignalLag is the longest that the worker waits for a signal that may have reached the
	// program first.
	maxSignalLag = 250 * time.Millisecond
)

func workCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "work",
		Usage:     "join a share group and run a program for each record",
		ArgsUsage: "GROUP PROGRAM [ARG...]",
		Description: cmdline.BuildDescription("Joins a share group and runs a program once for each record (job), with the "+
			"record's value on stdin. Exit status 0 accepts the record, 65 rejects it, and any other result releases "+
			"it for redelivery. If the program has flags, put kctl's flags first, followed by -- and the program.\n\n"+
			"The program receives the environment variables JOB_TOPIC, JOB_PARTITION, JOB_OFFSET and JOB_DELIVERY "+
			"(the delivery count, starting at 1).\n\n"+
			"A record can be redelivered even after exit status 0, so the program must tolerate duplicates.\n\n"+
			"A worker processes one record at a time, and renews the record's lock while the program runs. If the "+
			"lock is lost or the worker dies, the program and its process group are killed.\n\n"+
			"On SIGTERM, the worker lets the current job finish and then exits with status 130. Ctrl-C is forwarded "+
			"to the program, and the record is released regardless of the program's exit status. The record is also "+
			"released if a signal is sent to all of the worker's processes. A second signal kills the program.\n\n"+
			"A new group starts at the end of each partition, unless the group has share.auto.offset.reset=earliest. "+
			"It receives only committed records, unless it has share.isolation.level=read_uncommitted.",
			"kctl share-group work mailer --topic orders -n 1 -- cat",
			"kctl share-group work mailer --topic orders -n 10 -- sh -c 'grep -q refund || exit 65'"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "consume records from `TOPIC`; repeatable"},
			&cli.IntFlag{Name: "num", Aliases: []string{"n"}, Usage: "stop after `N` deliveries"},
		}, admin.ConnectionFlags()),
		Action: s.BindAction(work),
	})
}

// worker is a member of a share group that runs a program for each record.
type worker struct {
	l       *admin.Client
	member  *shareworker.Member
	runner  *subprocess.Runner
	group   string
	topics  []string
	program []string
	blocked bool      // the user was warned that no records can arrive
	lastEnd time.Time // when the previous job ended
}

func work(s *ui.Session, c *cli.Context) error {
	if err := cmdline.CheckArgCount(c, 2, -1, "group or program"); err != nil {
		return err
	}
	limit := c.Int("num")
	w := &worker{group: c.Args().First(), topics: c.StringSlice("topic"), program: c.Args().Tail()}
	switch _, err := exec.LookPath(w.program[0]); {
	case len(w.topics) == 0:
		return exit.Usagef("missing --topic")
	case c.IsSet("num") && limit < 1:
		return exit.Usagef("--num must be at least 1")
	case err != nil:
		return exit.Usagef("%s", err)
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithProfileNotice)
	if err != nil {
		return err
	}
	defer closeClient()
	w.l = l
	if _, err := l.Topics(ctx, w.topics, true); err != nil {
		return err
	}
	if err := groupops.RequireType(ctx, l.OpsClient(), groupops.TypeShare, []string{w.group}); err != nil {
		return err
	}
	if notice := groupops.ShareGroupStartNotice(ctx, l.OpsClient(), w.group, w.topics); notice != "" {
		s.Warn("%s", notice)
	}
	if w.runner, err = subprocess.New(); err != nil {
		return err
	}
	defer w.runner.Close()
	if w.member, err = shareworker.Join(c.Context, l.OpsClient(), w.group, w.topics); err != nil {
		return err
	}
	defer w.member.Leave(context.WithoutCancel(c.Context))
	return w.run(c.Context, limit)
}

// run handles deliveries until it has had limit of them. A limit of 0 means no limit.
func (w *worker) run(ctx context.Context, limit int) error {
	for n := 0; (limit == 0 || n < limit) && ctx.Err() == nil; {
		switch job, err := w.member.AcquireNext(ctx, idleCheckInterval); {
		case err != nil:
			return err
		case job == nil:
			w.warnIfBlocked(ctx)
		default:
			if err := w.handle(ctx, job); err != nil {
				return err
			}
			n, w.blocked = n+1, false
		}
	}
	return ctx.Err()
}

// warnIfBlocked warns once if the brokers are unreachable or the topics no longer exist. The group
// member itself only keeps retrying.
func (w *worker) warnIfBlocked(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, idleCheckInterval)
	defer cancel()
	_, err := w.l.Topics(bounded, w.topics, true)
	if err == nil {
		err = w.member.RetriableError()
	}
	if err != nil && ctx.Err() == nil && !w.blocked {
		w.l.Warn("cannot receive records at the moment; the worker keeps waiting: %s", exit.ErrorText(err))
	}
	w.blocked = err != nil
}

// handle runs the program, acknowledges the record according to how the program ended, and prints
// the outcome. A signal cancels ctx.
func (w *worker) handle(ctx context.Context, job *shareworker.Delivery) error {
	s := w.l.Session
	program, err := w.runner.Start(w.command(job), job.Value, job.LockedUntil)
	if err != nil {
		return &exit.Error{ // leaving the group releases the job
			Status: exit.Failed, Text: fmt.Sprintf("failed to start the program: %s; this counts as one of the "+
				"record's delivery attempts", err),
			Advice: "check that you can run the program manually; if it is a script, check that the interpreter in " +
				"its #! line is installed",
		}
	}
	if err := w.renewLock(ctx, job, program); err != nil {
		program.Kill()
		s.Warn("%s: killed the program because the broker did not confirm the lock renewal: %s; the record "+
			"may be redelivered", job, exit.ErrorText(err))
		return s.Flush()
	}
	status, outcome := ackStatusFor(program.Wait(), w.signalled(ctx))
	if status == kgo.AckRelease {
		program.Kill() // its children must not overlap a redelivery
	} else {
		program.Detach()
	}
	if err := s.Flush(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.l.Timeout)
	defer cancel()
	switch err := w.member.Acknowledge(ctx, job, status); {
	case err != nil:
		s.Warn("%s: the program ended with %s, but the broker did not confirm the acknowledgement: %s; the record "+
			"may be redelivered",
			job, program.Wait(), exit.ErrorText(err))
	case status == kgo.AckRelease:
		s.Info("%s: %s%s", job, outcome, w.redeliveryNote(ctx, job))
	default:
		s.Info("%s: %s", job, outcome)
	}
	return nil
}

func (w *worker) command(job *shareworker.Delivery) *exec.Cmd {
	cmd := exec.Command(w.program[0], w.program[1:]...)
	cmd.Stdout, cmd.Stderr = w.l.Session.Out, w.l.Session.Stderr
	cmd.WaitDelay = time.Second // a process that it leaves behind may hold the pipes
	cmd.Env = append(os.Environ(), "JOB_TOPIC="+job.Topic, fmt.Sprint("JOB_PARTITION=", job.Partition),
		fmt.Sprint("JOB_OFFSET=", job.Offset), fmt.Sprint("JOB_DELIVERY=", job.Delivery))
	return cmd
}

// renewLock renews the record's lock until the program ends, and returns an error if the lock is
// lost. It forwards Ctrl-C, because terminal signals do not reach the program.
func (w *worker) renewLock(ctx context.Context, job *shareworker.Delivery, program *subprocess.Program) error {
	stop := context.AfterFunc(ctx, func() {
		if interrupted(ctx) {
			program.Signal(syscall.SIGINT)
		}
	})
	defer stop()
	for timeutil.Sleep(program.Done(), renewInterval) {
		if err := w.member.RenewLock(context.WithoutCancel(ctx), job); err != nil {
			return err
		}
		program.SetDeadline(job.LockedUntil)
	}
	return job.CheckLockExpiry()
}

// interrupted reports whether SIGINT has ended a context of signal.NotifyContext.
func interrupted(ctx context.Context) bool {
	return ctx.Err() != nil && strings.HasPrefix(context.Cause(ctx).Error(), syscall.SIGINT.String())
}

// signalled reports whether a signal may have reached the program. A service manager signals the
// processes one after another, so the signal to the supervisor process may still be on its way, and
// signalled waits for it briefly. Unless the worker itself has been signalled, the wait is at most
// a twentieth of the time since the previous job, or a millisecond for very short jobs.
func (w *worker) signalled(ctx context.Context) bool {
	timeutil.Sleep(ctx.Done(), min(max(time.Since(w.lastEnd)/20, time.Millisecond), maxSignalLag))
	if ctx.Err() != nil {
		time.Sleep(maxSignalLag)
	}
	w.lastEnd = time.Now()
	return interrupted(ctx) || w.runner.SupervisorSignalled()
}

// ackStatusFor returns the acknowledgement for a program's exit status, and a description of it.
// After a signal the record is always released, because many programs then exit with 0.
func ackStatusFor(end *os.ProcessState, signalled bool) (kgo.AckStatus, string) {
	switch {
	case signalled:
		return kgo.AckRelease, "released (a signal may have interrupted the program)"
	case end.ExitCode() == 0:
		return kgo.AckAccept, "accepted"
	case end.ExitCode() == rejectExitCode:
		return kgo.AckReject, "rejected"
	}
	return kgo.AckRelease, "released (" + end.String() + ")"
}

// redeliveryNote returns a suffix for the message about a released record, if the record has
// reached its delivery limit or may have reached it.
func (w *worker) redeliveryNote(ctx context.Context, job *shareworker.Delivery) string {
	if job.Delivery == 1 { // the limit is at least 2
		return ""
	}
	switch limit := w.deliveryLimit(ctx); {
	case limit == 0:
		return "; cannot determine whether the record has reached its delivery limit"
	case job.Delivery >= limit:
		return "; the record has reached its delivery limit and will not be redelivered"
	}
	return ""
}

// deliveryLimit returns 0 if the limit is unknown. It can change while the worker runs.
func (w *worker) deliveryLimit(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, idleCheckInterval)
	defer cancel()
	limit, _ := strconv.Atoi(groupops.GroupConfigValue(ctx, w.l.OpsClient(), w.group, "share.delivery.count.limit"))
	return limit
}
