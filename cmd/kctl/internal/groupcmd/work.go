package groupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops/groupops"
)

const (
	// rejectStatus is EX_DATAERR of sysexits.h.
	rejectStatus = 65
	// idleCheck is how long a worker goes without a record before it asks whether it can get any.
	idleCheck = 5 * time.Second
)

func workCommand(s *ui.Session) *cli.Command {
	return cmdline.Special.Command(&cli.Command{
		Name:      "work",
		Usage:     "join a share group, and run a program for each record",
		ArgsUsage: "GROUP PROGRAM [ARG...]",
		Description: cmdline.Describe("If the program has flags, give kctl's flags first, and then -- before the program.\n\n"+
			"The program gets the record's value as its input, and the variables "+
			"JOB_TOPIC, JOB_PARTITION, JOB_OFFSET and JOB_DELIVERY, which counts from 1. "+
			"Its exit status 0 accepts the record, 65 rejects it, and any other end releases it for another delivery. "+
			"A record can come again even after 0, so the program must tolerate that.\n\n"+
			"A worker takes one record at a time, and renews the lock while the program runs. It can spend 0.1 s "+
			"on each broker that has no record, so for many short jobs use a client library. "+
			"After a signal it waits for the program, and exits with 130. Ctrl-C also reaches the program, and so does "+
			"systemd unless the unit has KillMode=mixed. "+
			"A new group starts at the end of each partition, unless it has share.auto.offset.reset=earliest. "+
			"It also gets the records of aborted transactions, unless it has share.isolation.level=read_committed.",
			"kctl share-group work mailer --topic orders -n 1 -- cat",
			"kctl share-group work mailer --topic orders -n 10 -- sh -c 'grep -q refund || exit 65'"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "take the records of `TOPIC`; repeatable"},
			&cli.IntFlag{Name: "num", Aliases: []string{"n"}, Usage: "stop after `N` deliveries"},
		}, admin.Flags()),
		Action: s.Action(work),
	})
}

// worker is a member of a share group that runs a program for each record.
type worker struct {
	l       *admin.Client
	cl      *kgo.Client
	topics  []string
	program []string
	blocked bool                  // the user has been told that no record can come
	refusal atomic.Pointer[error] // of the acknowledgement in flight
}

func work(s *ui.Session, c *cli.Context) error {
	if err := cmdline.NeedArgs(c, 2, -1, "group or program"); err != nil {
		return err
	}
	group, limit := c.Args().First(), c.Int("num")
	w := &worker{topics: c.StringSlice("topic"), program: c.Args().Tail()}
	switch _, err := exec.LookPath(w.program[0]); {
	case len(w.topics) == 0:
		return exit.Usagef("missing --topic")
	case c.IsSet("num") && limit < 1:
		return exit.Usagef("--num is at least 1")
	case err != nil:
		return exit.Usagef("%s", err)
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return err
	}
	defer closeClient()
	w.l = l
	if err := w.join(ctx, group); err != nil {
		return err
	}
	defer w.cl.Close()
	return w.run(c.Context, limit)
}

func (w *worker) join(ctx context.Context, group string) (err error) {
	if _, err := w.l.Topics(ctx, w.topics, true); err != nil {
		return err
	}
	if err := groupops.RequireType(ctx, w.l.Ops(), groupops.Share, []string{group}); err != nil {
		return err
	}
	// A record that was fetched ahead would wait with its lock running out. So the client fetches
	// from one broker at a time, and must not wait long at one that has nothing.
	w.cl, err = w.l.Derive(kgo.ShareGroup(group), kgo.ConsumeTopics(w.topics...),
		kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				w.refusal.Store(&err)
			}
		}))
	return err
}

// run handles deliveries until it has had limit of them. A limit of 0 means no limit.
func (w *worker) run(ctx context.Context, limit int) error {
	for n := 0; limit == 0 || n < limit; {
		wait, cancel := context.WithTimeout(ctx, idleCheck)
		fetches := w.cl.PollRecords(wait, 1)
		if errors.Is(wait.Err(), context.DeadlineExceeded) && fetches.NumRecords() == 0 {
			w.explainSilence(ctx)
		}
		cancel()
		for _, job := range fetches.Records() {
			if err := w.handle(context.WithoutCancel(ctx), job); err != nil {
				return err
			}
			n, w.blocked = n+1, false
		}
		if err := recordio.PollError(w.l.Session, fetches); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// explainSilence warns once if the brokers or the topics are gone. The client only tries again.
func (w *worker) explainSilence(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, idleCheck)
	defer cancel()
	_, err := w.l.Topics(bounded, w.topics, true)
	if err != nil && ctx.Err() == nil && !w.blocked {
		w.l.Warn("no record can come for now, and the worker keeps waiting: %s", exit.Text(err))
	}
	w.blocked = err != nil
}

// handle runs the program, acknowledges the job by its exit status, and says what became of it.
func (w *worker) handle(ctx context.Context, job *kgo.Record) error {
	end, err := w.runProgram(ctx, job)
	if end == nil {
		return &exit.Error{ // closing the client releases the job
			Status: exit.Failed, Text: fmt.Sprintf("the program has not started, which has cost the record a delivery: %s", err),
			Advice: "run it by hand; a script also needs the interpreter that its first line names",
		}
	}
	status, outcome := kgo.AckRelease, "released ("+end.String()+")"
	switch end.ExitCode() {
	case 0:
		status, outcome = kgo.AckAccept, "accepted"
	case rejectStatus:
		status, outcome = kgo.AckReject, "rejected"
	}
	s := w.l.Session
	if err := s.Flush(); err != nil {
		return err
	}
	name := fmt.Sprintf("%s-%d offset %d, delivery %d", job.Topic, job.Partition, job.Offset, job.DeliveryCount())
	if err := w.acknowledge(ctx, job, status); err != nil {
		s.Warn("%s: the program ended with %s, but the broker has not confirmed that, so the record may come again: %s",
			name, end, exit.Text(err))
	} else {
		s.Say("%s: %s", name, outcome)
	}
	return nil
}

// runProgram returns how the program ended, or else why it did not start.
func (w *worker) runProgram(ctx context.Context, job *kgo.Record) (*os.ProcessState, error) {
	cmd := exec.Command(w.program[0], w.program[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(job.Value), w.l.Session.Out, w.l.Session.Stderr
	cmd.WaitDelay = time.Second // a process that it leaves behind may hold the pipes
	cmd.Env = append(os.Environ(), "JOB_TOPIC="+job.Topic, fmt.Sprint("JOB_PARTITION=", job.Partition),
		fmt.Sprint("JOB_OFFSET=", job.Offset), fmt.Sprint("JOB_DELIVERY=", job.DeliveryCount()))

	ended := make(chan struct{})
	var renewer sync.WaitGroup
	renewer.Go(func() {
		interval := max(time.Until(job.AcquisitionDeadline())/3, 100*time.Millisecond)
		for tick.Sleep(ended, interval) {
			_ = w.acknowledge(ctx, job, kgo.AckRenew) // if the lock is lost, the last acknowledgement fails too
		}
	})
	err := cmd.Run()
	close(ended)
	renewer.Wait()
	return cmd.ProcessState, err
}

// acknowledge returns when the broker has answered.
func (w *worker) acknowledge(ctx context.Context, job *kgo.Record, status kgo.AckStatus) error {
	ctx, cancel := context.WithTimeout(ctx, w.l.Timeout)
	defer cancel()
	w.refusal.Store(nil)
	job.Ack(status)
	if err := w.cl.FlushAcks(ctx); err != nil {
		return err
	}
	if err := w.refusal.Load(); err != nil {
		return *err
	}
	return nil
}
