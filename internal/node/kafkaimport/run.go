package kafkaimport

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
)

const recordsPerCommand = 100

// RunImport imports Kafka's directories into a cluster that has no id yet. No log is opened before
// the cluster has its id, so no record is deleted while only some of the settings are imported.
// After a crash, RunImport continues if the plan is still the same.
func (o Options) RunImport(ctx context.Context, q *quorum.Quorum) error {
	p, err := o.PlanImport()
	if err != nil {
		return err
	}
	for _, line := range p.Warnings() {
		o.Logger.Warn(line)
	}
	if err := p.CheckLosses(); err != nil {
		return err
	}
	if len(p.commands)+len(p.records)+len(p.logs) == 0 {
		return nil
	}
	if len(p.logs) > 0 && !isEmpty(q.Image()) && o.loadState().Unfinished != p.digest() {
		return o.changedError()
	}
	err = o.saveState(importState{
		Unfinished: p.digest(), NextProducerID: p.nextProducerID + cluster.ProducerIDGap, ReleaseTxns: len(p.txns) > 0,
	})
	if err == nil {
		err = p.prepareDirs()
	}
	if err == nil {
		err = p.store(ctx, q)
	}
	if err != nil {
		return fmt.Errorf("import: %w", err)
	}
	o.Logger.Info("imported " + p.Summary())
	return nil
}

func isEmpty(im *metadata.Image) bool { return im.TopicCount()+len(im.Configs(allBrokers)) == 0 }

func (o Options) changedError() error {
	return fmt.Errorf("an import into %s was interrupted, and Kafka's directories or the settings have changed since "+
		"then; import again with a new --data directory", o.Config.Data)
}

func (p *Plan) prepareDirs() error {
	for _, l := range p.logs {
		if err := p.PrepareLog(l.path); err != nil {
			return err
		}
	}
	for _, stray := range p.o.strays() {
		if err := vfs.WriteAtomic(p.o.FS, filepath.Join(stray, dirstate.KeepStrayLogFile), nil); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plan) store(ctx context.Context, q *quorum.Quorum) error {
	commands := slices.DeleteFunc(slices.Clone(p.commands), func(c metadata.Command) bool {
		create, _ := c.(metadata.CreateTopic)
		_, exists := q.Image().TopicByID(create.ID)
		return exists
	})
	if err := cmp.Or(q.ProposeEach(ctx, commands)...); err != nil {
		return err
	}
	commands = nil
	for chunk := range slices.Chunk(p.records, recordsPerCommand) {
		commands = append(commands, metadata.AlterSecurity{Put: chunk})
	}
	for now := p.o.Wall().UnixMilli(); ; commands = nil {
		for _, t := range p.txns {
			if c := t.nextCommand(q.Image(), now); c != nil {
				commands = append(commands, c)
			}
		}
		if err := cmp.Or(q.ProposeEach(ctx, commands)...); err != nil || len(commands) == 0 {
			return err
		}
	}
}

// CheckDirsUnusedByKafka fails the startup of a broker whose cluster already exists, if Kafka is
// using the broker's log directories or has used them since Karst did. Karst would remove Kafka's
// new topics and apply outdated retention limits.
func (o Options) CheckDirsUnusedByKafka() error {
	if err := checkKafkaStopped(o.FS, o.Config.LogDirs); err != nil {
		return err
	}
	h, err := readHistory(o.FS, o.Config.LogDirs)
	if err != nil || h == karstLast {
		return err
	}
	if unfinished := o.loadState().Unfinished; unfinished != "" { // the import ended, but no log was opened
		p, err := o.PlanImport()
		if err == nil && p.digest() != unfinished {
			return o.changedError()
		}
		return err
	}
	if h == kafkaAfterKarst {
		return fmt.Errorf("the metadata in %s is outdated, because Kafka has used %s more recently than Karst; move "+
			"%[1]s elsewhere or use a new --data directory, and start with --import",
			o.Config.Data, strings.Join(o.Config.LogDirs, ", "))
	}
	return nil
}
