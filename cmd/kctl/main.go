// Command kctl runs the broker (kctl serve) and administers clusters. Most commands use Apache
// Kafka's public protocol and work with any compatible cluster; those that manage Karst's own
// membership use its private API.
//
// Each command group, such as topic or group, has a package under internal. Package cmdline parses
// the command line, admin connects to the cluster, output formats the results, ui handles the
// terminal, and exit defines the exit statuses. Results go to stdout and diagnostics to stderr.
package main

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/applycmd"
	"github.com/karstlog/karst/cmd/kctl/internal/backupcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/bench"
	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/clustercmd"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/configcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/doctor"
	"github.com/karstlog/karst/cmd/kctl/internal/eventscmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/groupcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/helpcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/kafkatools"
	"github.com/karstlog/karst/cmd/kctl/internal/metricscmd"
	"github.com/karstlog/karst/cmd/kctl/internal/mirrorcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/notifycmd"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/partitioncmd"
	"github.com/karstlog/karst/cmd/kctl/internal/profilecmd"
	"github.com/karstlog/karst/cmd/kctl/internal/recordcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/schemacmd"
	"github.com/karstlog/karst/cmd/kctl/internal/securitycmd"
	"github.com/karstlog/karst/cmd/kctl/internal/servecmd"
	"github.com/karstlog/karst/cmd/kctl/internal/storagecmd"
	"github.com/karstlog/karst/cmd/kctl/internal/topiccmd"
	"github.com/karstlog/karst/cmd/kctl/internal/txncmd"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/subprocess"
)

func main() { os.Exit(runMain()) }

// runMain is main without the call to os.Exit. The scripts in testdata run it as their kctl.
func runMain() int {
	if subprocess.IsSupervisor(os.Args) {
		subprocess.RunSupervisor()
		return 0
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process
	s := ui.NewSession(buildInfo())
	return s.ReportError(run(ctx, s, kafkatools.PrependToolName(os.Args[0], os.Args[1:])))
}

// commands returns the whole command tree. A new command needs to be registered only here: help,
// completion, docs/kctl.md and the convention tests all walk this list.
func commands(s *ui.Session) []*cli.Command {
	return output.WithSortFlags(slices.Concat(
		cmdline.WithHelpCategory("Topics and records",
			topiccmd.Command(s), recordcmd.ProduceCommand(s), recordcmd.ConsumeCommand(s), schemacmd.Command(s),
			groupcmd.Command(s), groupcmd.ShareCommand(s), txncmd.Command(s),
		),
		cmdline.WithHelpCategory("Cluster",
			servecmd.Command(s), clustercmd.Command(s), clustercmd.BrokerCommand(s), partitioncmd.Command(s),
			configcmd.Command(s), applycmd.Command(s), applycmd.ExportCommand(s),
		),
		cmdline.WithHelpCategory("Mirroring and backup", mirrorcmd.Command(s), backupcmd.Command(s), backupcmd.StoreCommand(s)),
		cmdline.WithHelpCategory("Access control",
			securitycmd.UserCommand(s), securitycmd.ACLCommand(s), securitycmd.QuotaCommand(s), securitycmd.TokenCommand(s),
		),
		cmdline.WithHelpCategory("Monitoring and repair",
			doctor.Command(s), eventscmd.Command(s), checkcmd.Command(s), metricscmd.Command(s), bench.Command(s),
			storagecmd.LogCommand(s), storagecmd.StorageCommand(s), notifycmd.Command(s, doctor.FindingIDs),
		),
		cmdline.WithHelpCategory("Help and setup",
			helpcmd.ExplainCommand(s, configcmd.ExplainCommand(s)), profilecmd.Command(s), helpcmd.CompletionCommand(s),
			helpcmd.ManCommand(s, commands), versionCommand(s),
		),
		kafkatools.Commands(s),
	))
}

// run executes one command line (without the program's name).
func run(ctx context.Context, s *ui.Session, argv []string) error {
	s.Interrupt = ctx.Done()
	if a := kafkatools.FindTool(s, argv); a != nil {
		return a.Execute(ctx, s, argv[1:])
	}
	tree := commands(s)
	if len(argv) > 0 && argv[0] == helpcmd.CompleteCommandName {
		return helpcmd.PrintCompletions(ctx, s, tree, argv[1:])
	}
	inv, err := cmdline.Parse(tree, cmdline.ExpandCommandShorthands(argv))
	if err == nil {
		err = inv.Validate()
	}
	if err == nil {
		cmdline.ChooseColours(s, inv)
		if done, err := cmdline.PrintHelpIfNeeded(s, tree, inv); done {
			return err
		}
		err = runCommand(ctx, s, inv)
	}
	if err != nil && len(inv.Path) > 0 && inv.Path[0].Name == "check" {
		return checkcmd.PrintFailure(s, inv, err)
	}
	return err
}

func runCommand(ctx context.Context, s *ui.Session, inv cmdline.Invocation) error {
	if name := inv.LeafCommand().Name; strings.HasPrefix(name, "kafka-") { // in the tree only for help and completion
		return exit.Usagef("%s must be the first argument; put all options after it", name)
	}
	for _, warning := range slices.Concat(inv.Warnings(), admin.UnusedPropertyWarnings(inv)) {
		s.Warn("%s", warning)
	}
	c, err := inv.Context(ctx)
	if err == nil {
		err = cmdline.Run(c)
	}
	if err != nil {
		return err
	}
	return s.Flush()
}
