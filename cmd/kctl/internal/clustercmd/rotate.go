package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func clusterRotateCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "rotate", Usage: "rotate the inter-broker certificate authority (CA) or the gossip key without a restart",
		ArgsUsage: "ca|gossip-key add|use|drop|check",
		Description: cmdline.BuildDescription("Rotates the CA or gossip key in three steps: add (brokers also accept the new "+
			"one), use (brokers switch to the new one) and drop (brokers reject the old one). Each step updates the "+
			"broker directories that `kctl cluster certs` created. Copy these directories to the brokers after each "+
			"step.\n\n"+
			"Each step first waits until every broker reports that it has applied the previous step, so that no "+
			"broker is disconnected. Specify check instead of a step to wait in the same way and verify the "+
			"certificates, without changing anything.",
			"kctl cluster rotate ca add", "kctl cluster rotate ca check", "kctl cluster rotate gossip-key use"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "dir", Value: "certs", Usage: "`DIRECTORY` that contains the certificate " +
				"authorities and the certificates they issue"},
			&cli.BoolFlag{Name: "force", Usage: "do not wait for the brokers to apply the previous step; a broker " +
				"that falls two steps behind is disconnected from the cluster"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintMessagesAction(s, rotationColumns(), rotate),
	})
}

// rotationStep is the result of `kctl cluster rotate`.
type rotationStep struct {
	dirs         []string
	next, status string
}

func rotationColumns() []output.Column[rotationStep] {
	return []output.Column[rotationStep]{
		{
			Key: "directories", Doc: "the directories to copy to their brokers",
			Value: func(r rotationStep) any { return output.EmptyIfNil(r.dirs) },
		},
		{
			Key: "next_step", Doc: "the next step of the rotation; null if the rotation is finished",
			Value: func(r rotationStep) any { return output.NilIfEmpty(r.next) },
		},
		{
			Key: "status", Doc: "done, planned (with --dry-run), or unchanged (with check)",
			Value: func(r rotationStep) any { return r.status },
		},
	}
}

func rotate(s *ui.Session, c *cli.Context) (*rotationStep, error) {
	steps := []string{"add", "use", "drop", "check"}
	what, step, dir := c.Args().Get(0), c.Args().Get(1), c.String("dir")
	name := map[string]string{"ca": clusterCAKey, "gossip-key": gossipKey}[what]
	switch {
	case c.NArg() != 2 || name == "" || !slices.Contains(steps, step):
		return nil, exit.Usagef("expected ca or gossip-key, followed by add, use, drop or check")
	case step == "check" && c.Bool("force"):
		return nil, exit.Usagef("--force cannot be used with check, which must contact the brokers")
	}
	s.Owners.TrackDirs(dir)
	// A broker's own directory has a gossip key too.
	_, err := readSecret(dir, clusterCAKey)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &exit.Error{
			Status: exit.PreconditionFailed, Text: dir + " does not contain " + clusterCAKey,
			Advice: "set --dir to the directory that `kctl cluster certs` created",
		}
	}
	state, err := readSecret(dir, name)
	if err != nil {
		return nil, err
	}
	command := func(step string) string { return "`kctl cluster rotate " + what + " " + step + "`" }
	due := state.nextStep()
	repeated := steps[(slices.Index(steps, step)+1)%3] == due
	if step != "check" && step != due && !repeated {
		return nil, &exit.Error{
			Status: exit.PreconditionFailed, Text: "the rotation steps must run in order, and the next step is " + due,
			Advice: "run " + command(due),
		}
	}
	verify := step == "check" && state.isCA()
	if verify {
		if err := state.verifyBrokerDirs(s.Now()); err != nil {
			return nil, err
		}
	}
	if (step == "check" || step == due) && !c.Bool("force") {
		if err := awaitBrokers(s, c, state, verify); err != nil {
			return nil, err
		}
	}
	switch {
	case step == "check" && due == "add":
		used := state.path
		if state.isCA() { // brokers have the CA's certificate, not its key
			used = strings.TrimSuffix(used, ".key") + ".pem"
		}
		fmt.Fprintf(s.Out, "every broker uses and accepts only %s\n", used)
		return &rotationStep{status: "unchanged"}, nil
	case step == "check":
		fmt.Fprintf(s.Out, "the rotation is not finished; every broker is ready for %s\n", command(due))
		return &rotationStep{next: due, status: "unchanged"}, nil
	}
	r := &rotationStep{dirs: state.brokerDirs(), next: steps[slices.Index(steps, step)+1]}
	r.status, err = cmdline.RunChange(s, c, ops.Client{ClusterLabel: dir}, ops.Change{Apply: func(context.Context) (err error) {
		if step == due {
			if err := state.performNextStep(s.Now()); err != nil {
				return err
			}
		}
		if state, err = readSecret(dir, name); err == nil {
			r.dirs, err = state.writeToBrokerDirs(s.Now())
		}
		return err
	}})
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(s.Out, strings.Join(r.dirs, "\n"))
	s.Info("%s", textForStatus(r.status, "the "+step+" step would change these directories",
		"copy these directories to their brokers, then run "+command(r.next)))
	return r, nil
}

// awaitBrokers waits until every registered broker reports that it uses the secret's current files.
// An invalid certificate alone prolongs the wait only if verify is set, since the next step may
// replace that certificate.
func awaitBrokers(s *ui.Session, c *cli.Context, state sharedSecret, verify bool) error {
	_, want, err := state.fileForBrokers()
	if err != nil {
		return err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return err
	}
	defer closeClient()
	var behind []string
	for {
		sn, err := admin.CollectClusterStatus(ctx, l)
		switch {
		case err != nil && (behind == nil || exit.IsDenied(err)):
			return err
		case err == nil && (ctx.Err() == nil || behind == nil): // at the timeout, all brokers seem unresponsive
			behind = brokersMissingKeys(sn, state.isCA(), want)
			if verify || len(behind) > 0 {
				behind = append(behind, faultyCertificates(sn)...)
			}
			if len(behind) == 0 {
				return nil
			}
		}
		if !timeutil.Sleep(ctx.Done(), 200*time.Millisecond) {
			if c.Context.Err() != nil {
				return c.Context.Err()
			}
			return &exit.Error{
				Status: exit.Timeout, Text: strings.Join(behind, "; "),
				Advice: "copy each broker's directory from " + c.String("dir") + " to that broker, and check the " +
					"broker's log; nothing was changed",
			}
		}
	}
}

// faultyCertificates returns the problems that the brokers report with the certificate files of
// their cluster ports.
func faultyCertificates(sn health.Cluster) (reasons []string) {
	for _, m := range sn.RegisteredBrokers() {
		for _, c := range m.Node.Certificates {
			switch {
			case c.Listener != kctlmsg.ClusterListener:
			case c.Rejected:
				why := cmp.Or(c.Rejection, "see the broker's log for the reason")
				reasons = append(reasons, fmt.Sprintf("broker %d rejected its new certificate files: %s", m.ID, why))
			case c.Fault != "":
				reasons = append(reasons, fmt.Sprintf("broker %d uses an invalid certificate: %s", m.ID, c.Fault))
			}
		}
	}
	return reasons
}

// brokersMissingKeys returns a reason for each broker that does not yet report the wanted keys.
func brokersMissingKeys(sn health.Cluster, ca bool, want kctlmsg.KeyRing) (reasons []string) {
	if len(sn.Brokers) == 0 {
		return []string{"no broker is registered"}
	}
	for _, m := range sn.RegisteredBrokers() {
		var have kctlmsg.KeyRing
		if keys := m.Node.Keys; keys != nil && ca {
			have = keys.CA
		} else if keys != nil {
			have = keys.Gossip
		}
		reason := "has not loaded the latest certificate or key files"
		switch {
		case !m.Responded:
			reason = "did not respond"
		case m.Node.Keys == nil:
			reason = "does not report its keys, because it is standalone"
		case len(have.Accepts) == 0:
			reason = "uses plaintext for inter-broker connections"
		case have.Equal(want):
			continue
		}
		reasons = append(reasons, fmt.Sprintf("broker %d %s", m.ID, reason))
	}
	return reasons
}
