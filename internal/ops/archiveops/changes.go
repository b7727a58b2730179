package archiveops

import (
	"context"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// BackupChange returns CreateBackup as a change, which stores the response in made. A partial
// backup is an error.
func (c *Client) BackupChange(keep bool, made *kctlmsg.CreatedBackup, progress func(Progress)) ops.Change {
	return ops.Change{NoTimeout: true, Apply: func(ctx context.Context) (err error) {
		if *made, err = c.CreateBackup(ctx, keep, progress); err != nil || !made.Backup.Partial {
			return err
		}
		made.Notes = append(made.Notes, made.Backup.Lagging...)
		return &operr.Error{
			Kind: operr.KindPrecondition, Text: "the backup is only partial",
			Advice: "run `kctl doctor` to see why some partitions were not fully backed up",
		}
	}}
}

// RestoreJob holds the request, the plan and the final status of a restore.
type RestoreJob struct {
	Request  kctlmsg.RestoreRequest
	Force    bool // restore although the disks seem too small
	Progress func(Progress)

	Plan       kctlmsg.RestorePlan   // also set if the restore is rejected as too large for the disks
	LastStatus kctlmsg.RestoreStatus // the last status that the change has seen
}

// Change plans the restore. It is confirmed when clients can use the topics on every broker.
func (r *RestoreJob) Change(ctx context.Context, c *Client) (ops.Change, error) {
	dry := r.Request
	dry.DryRun = true
	plan, err := c.StartRestore(ctx, dry, r.Progress)
	if err != nil {
		return ops.Change{}, err
	}
	plan.Resumed = plan.Resumed || dry.ID != ""
	r.Plan = plan
	if !plan.Resumed && !r.Force {
		err = c.CheckDiskSpace(ctx, plan.Topics)
	}
	ch := ops.Change{
		Apply: func(ctx context.Context) (err error) {
			r.Plan, err = c.StartRestore(ctx, r.Request, r.Progress)
			return err
		},
		Confirm: func(ctx context.Context) (err error) {
			if r.LastStatus, err = c.WaitForRestore(ctx, r.Plan.ID, r.Progress); err != nil {
				return err
			}
			return c.WaitForRestoredTopics(ctx, r.Plan)
		},
		Running: ops.RunningUntilConfirmed, NoTimeout: true,
	}
	if dry.TakeOver && !plan.Resumed {
		effect := fmt.Sprintf("this cluster will become the owner of %s; if cluster %s is still running, it will "+
			"stop creating backups",
			plan.Store, plan.Backup.ClusterID)
		ch.Losses, ch.ApprovalWord, ch.Explicit = ops.KnownLosses(effect), "take-over", true
	}
	if len(plan.NewReaders) > 0 && !plan.Resumed {
		ch.Losses, ch.ApprovalWord, ch.Explicit = ops.KnownLosses(exposureWarning(dry.Topic, dry.As, plan.NewReaders)), dry.As, true
	}
	return ch, err
}

func exposureWarning(topic, as string, readers []string) string {
	const most = 20
	names := strings.Join(readers[:min(len(readers), most)], ", ")
	if len(readers) > most {
		names += fmt.Sprintf(" and %d more", len(readers)-most)
	}
	return fmt.Sprintf("%s will be able to read the restored topic %s, despite having no access to %s; to prevent "+
		"that, create ACLs for the new topic name first",
		names, as, topic)
}
