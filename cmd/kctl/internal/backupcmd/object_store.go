package backupcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// StoreCommand is `kctl store`.
func StoreCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name: "store", Usage: "manage the object store (bucket or directory) used for tiered storage and backups",
		Subcommands: []*cli.Command{
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "status", Aliases: []string{"describe"},
				Usage: "show the local size, archived size and upload lag of each topic",
				Description: cmdline.BuildDescription("Shows the object store usage of each topic, the encryption keys that "+
					"the objects require, and any unencrypted data.\n\n"+
					"Also prints any `kctl doctor` findings about the object store, and exits with 10 if a finding "+
					"is critical.", "kctl store status", "kctl store status -o json"),
				Flags:  flags(),
				Action: output.PrintListAction(s, topicColumns(), withCluster(storeStatus)),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "check", Usage: "test access to the object store from every broker",
				Description: cmdline.BuildDescription("Each broker writes, reads, lists and deletes one small object, and "+
					"the output shows any missing permission. Exits with 10 if an operation fails or a broker does "+
					"not respond.",
					"kctl store check", "kctl store check -o json"),
				Flags:  flags(),
				Action: output.PrintListAction(s, checkColumns(), withCluster(checkStore)),
			}),
			cmdline.KindDestructive.Command(&cli.Command{
				Name:  "claim",
				Usage: "reclaim ownership of the cluster's object store after `kctl cluster recover`",
				Description: cmdline.BuildDescription("Makes this cluster the owner of its object store again. The cluster "+
					"adopts the newest catalogs (the lists of each partition's objects) and resumes uploading.\n\n"+
					"To let a new cluster take over the object store of a lost cluster, use `kctl backup restore "+
					"--take-over` instead.",
					"kctl store claim --dry-run", "kctl store claim"),
				Flags: flags(&cli.BoolFlag{
					Name: "other-loses-store",
					Usage: "reclaim the object store after another cluster took it over; the other cluster loses its " +
						"backups and tiered records",
				}),
				Action: output.PrintObjectAction(s, claimColumns(), withCluster(claimStore)),
			}),
		},
	}
}

func topicColumns() []output.Column[kctlmsg.ArchivedTopic] {
	type topic = kctlmsg.ArchivedTopic
	return []output.Column[topic]{
		{Key: "topic", Doc: "topic name", Value: func(t topic) any { return t.Name }},
		{Key: "tiered", Doc: "remote.storage.enable", Value: func(t topic) any { return t.Tiered }},
		{Key: "backup", Doc: "karst.backup", Value: func(t topic) any { return t.Backup }},
		output.SizeColumn("local_bytes", "LOCAL", "bytes on the leaders' disks; null if unknown",
			func(t topic) int64 { return t.LocalBytes }),
		output.SizeColumn("archived_bytes", "ARCHIVED",
			"bytes in the object store, excluding data retained only for backups",
			func(t topic) int64 { return t.ArchivedBytes }),
		output.SizeColumn("lag_bytes", "TO UPLOAD", "bytes not yet uploaded; null if unknown",
			func(t topic) int64 { return t.LagBytes }),
		{
			Key: "lag_ms", Head: "DUE FOR", Right: true, Doc: "how long an upload has been overdue, in milliseconds; " +
				"null if unknown",
			Value: func(t topic) any { return output.NilIfNegative(t.LagMs) },
			Text: func(t topic) string {
				if t.LagMs == 0 {
					return ""
				}
				return output.FormatOrUnknown(output.NilIfNegative(t.LagMs), units.FormatDurationMillis)
			},
		},
		{Key: "error", Doc: "why an upload failed", Value: func(t topic) any { return output.NilIfEmpty(t.Error) }},
		{
			Key: "erase_ms", Head: "ERASED WITHIN", Right: true,
			Doc: "how long new backups may still contain records that compaction has removed, in milliseconds; null " +
				"if the topic is not compacted",
			Value: func(t topic) any {
				if t.EraseMs == 0 {
					return nil
				}
				return t.EraseMs
			},
			Text: func(t topic) string {
				if t.EraseMs == 0 {
					return ""
				}
				return units.FormatDurationMillis(t.EraseMs)
			},
		},
	}
}

func storeStatus(s *ui.Session, c *cli.Context, cluster *archiveops.Client) ([]kctlmsg.ArchivedTopic, error) {
	status, err := statusOfStore(c, cluster)
	if err != nil {
		return nil, err
	}
	s.Info("%s", status.Summary(s.Now()))
	s.Info("%s", status.EncryptionText())
	for _, line := range status.DescribeEncryptionKeys() {
		s.Info("%s", ui.EscapeControlChars(line))
	}
	return status.Topics(), printFindings(s, status)
}

// checkResult is the result of one test operation that one broker ran against the object store.
type checkResult struct {
	broker int32
	store  string
	kctlmsg.StoreStep
}

func (r checkResult) result() string {
	switch {
	case r.Permission != "":
		return "denied"
	case r.Skipped:
		return "skipped"
	case r.Error != "":
		return "failed"
	}
	return "ok"
}

func checkColumns() []output.Column[checkResult] {
	return []output.Column[checkResult]{
		{Key: "broker", Right: true, Doc: "broker ID", Value: func(r checkResult) any { return r.broker }},
		{Key: "store", Wide: true, Doc: "object store that the broker uses", Value: func(r checkResult) any {
			return output.NilIfEmpty(r.store)
		}},
		{
			Key: "operation", Doc: "operation that was tested; null if the broker could not run the check",
			Value: func(r checkResult) any { return output.NilIfEmpty(r.Operation) },
		},
		{
			Key: "result", Doc: "result of the test: ok, denied, failed or skipped",
			Value: func(r checkResult) any { return r.result() },
		},
		{Key: "ms", Right: true, Doc: "duration in milliseconds", Value: func(r checkResult) any { return r.Ms }},
		{Key: "permission", Doc: "the permission that is missing", Value: func(r checkResult) any {
			return output.NilIfEmpty(r.Permission)
		}},
		{Key: "error", Doc: "why the operation failed", Value: func(r checkResult) any { return output.NilIfEmpty(r.Error) }},
	}
}

func checkStore(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (rows []checkResult, _ error) {
	checks, err := cluster.CheckStore(c.Context)
	if err != nil {
		return nil, err
	}
	var failed []int32
	var missing []string
	for _, k := range checks {
		if k.Err() != nil {
			k.Steps = append(k.Steps, kctlmsg.StoreStep{Error: k.Reason})
		}
		for _, step := range k.Steps {
			r := checkResult{k.Broker, k.Store, step}
			rows = append(rows, r)
			if r.result() != "ok" {
				failed = append(failed, k.Broker)
			}
			if step.Permission != "" && !slices.Contains(missing, step.Permission) {
				missing = append(missing, step.Permission)
			}
		}
	}
	if failed = slices.Compact(failed); len(failed) == 0 {
		s.Info("%s can use %s", humanize.Count(len(checks), "broker"), checks[0].Store)
		return rows, nil
	}
	failure := &exit.Error{Status: exit.Unhealthy, Text: fmt.Sprintf("the check failed on %d of %s (ids: %s)",
		len(failed), humanize.Count(len(checks), "broker"), output.JoinInts(failed))}
	if len(missing) > 0 {
		failure.Advice = adviceForAccess(checks[0].Store, missing)
	}
	return rows, failure
}

// adviceForAccess returns the fix for missing permissions on the object store. For a directory it
// recommends changing the owner and not the file modes, because new files would not get those
// modes.
func adviceForAccess(store string, missing []string) string {
	if strings.HasPrefix(store, "file:") {
		return "the brokers' system user must have the same uid on every machine and must own the directory and all " +
			"its contents; the directory must not be mounted read-only"
	}
	return "grant " + strings.Join(missing, ", ") + " to the brokers' credentials"
}

// claimResult is the result of taking ownership of the object store, with the status to print.
type claimResult struct {
	kctlmsg.ClaimStoreResponse
	status string
}

func claimColumns() []output.Column[claimResult] {
	return []output.Column[claimResult]{
		{Key: "store", Doc: "URL of the object store", Value: func(r claimResult) any { return r.Store }},
		{
			Key: "generation", Doc: "ownership generation of the object store, incremented by `kctl store claim` and " +
				"by a restore with --take-over",
			Value: func(r claimResult) any { return r.Generation },
		},
		{Key: "partitions", Doc: "number of partitions whose newest catalog (list of objects) is loaded from the " +
			"object store", Value: func(r claimResult) any {
			return r.Partitions
		}},
		{
			Key: "status", Doc: "planned, done, or unchanged if the cluster is already the owner",
			Value: func(r claimResult) any { return r.status },
		},
		notesColumn("notes", "additional information and warnings", func(r claimResult) []kctlmsg.Note { return r.Notes }),
	}
}

func claimStore(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (claimResult, error) {
	q := kctlmsg.ClaimStoreRequest{DryRun: true, OtherLosesStore: c.Bool("other-loses-store")}
	plan, err := cluster.ClaimStore(c.Context, q)
	printNotes(s, plan.Notes)
	switch {
	case err != nil:
		return claimResult{}, err
	case plan.AlreadyOwned:
		return claimResult{plan, "unchanged"}, nil
	}
	effect := "this cluster will become the owner of " + plan.Store + ", and any brokers that still use this " +
		"cluster's previous metadata quorum will stop uploading"
	q.DryRun = false
	status, err := runChange(s, c, cluster, ops.Change{
		Losses: ops.KnownLosses(effect), ApprovalWord: "claim", Explicit: true,
		Apply: func(ctx context.Context) (err error) {
			plan, err = cluster.ClaimStore(ctx, q)
			return err
		},
	})
	return claimResult{plan, status}, err
}
