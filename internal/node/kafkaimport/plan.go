// Package kafkaimport imports the log directories of a stopped Apache Kafka broker in place.
//
// The logs are served as they are, but much of their meaning is stored elsewhere: the cleanup
// policy, the partitions on other brokers, the producer ids and the outcome of transactions. A Plan
// gathers all that without changing a file, so that a dry run reports the same as the import. Where
// a fact cannot be known, the plan keeps the data and adds a note. Where something would be lost,
// the import fails unless the operator accepts the loss.
//
// Options.RunImport writes the plan to a new metadata log, and Options.FinishImport completes the
// import once the broker has registered. docs/migration.md lists each kind of state.
package kafkaimport

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/kafkaimport/kraft"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/inspect"
)

// Options describes the importing broker.
type Options struct {
	FS     vfs.FS
	Config *config.Broker
	Static map[string]string // the settings behind Config
	Self   metadata.BrokerID // NoBroker: the id that the directories have
	Wall   func() time.Time
	Logger *slog.Logger // not used by PlanImport
}

// Plan is what an import would do.
type Plan struct {
	Found inspect.KafkaImportSource
	// MetadataDir is the directory of the metadata log that is imported, or empty.
	MetadataDir string
	// Notes describe what is not imported unchanged, and what to do about it.
	Notes []string
	// Losses describe what the import would lose. They stop the import unless
	// karst.import.accept.loss is set.
	Losses []string

	o       Options
	history usageHistory
	kafka   *kraft.State // nil without a usable metadata log
	// view is the metadata with the planned commands applied, so that each new command is checked
	// against the earlier ones.
	view     controller.View
	commands []metadata.Command        // topics and settings
	records  []metadata.SecurityRecord // users, ACLs, quotas and tokens
	txns     []kafkaTxn
	// logs are the partitions whose logs are imported, in order.
	logs []partitionLog
	// nextProducerID is above every producer id that Kafka assigned or that occurs in a log.
	nextProducerID int64
}

// PlanImport reads the directories and changes nothing. An error means that no import is possible.
func (o Options) PlanImport() (*Plan, error) {
	if err := checkKafkaStopped(o.FS, o.dirs()); err != nil {
		return nil, err
	}
	if mark, found := findInDirs(o.FS, o.Config.LogDirs, copyingFile); found {
		return nil, fmt.Errorf("%s is an incomplete copy; remove it and run kctl storage import again", filepath.Dir(mark))
	}
	if err := inspect.CheckJournalReplayed(o.FS, o.Config.LogDirs); err != nil {
		return nil, err
	}
	found, err := inspect.ScanKafkaLogDirs(o.FS, o.Config.LogDirs)
	if err != nil {
		return nil, err
	}
	if o.Self == metadata.NoBroker {
		o.Self = metadata.BrokerID(max(0, found.NodeID))
	}
	if found.NodeID >= 0 && int32(o.Self) != found.NodeID {
		return nil, fmt.Errorf("the log directories belong to node %d, but this is node %d; start with --id %[1]d",
			found.NodeID, o.Self)
	}
	p := &Plan{Found: found, o: o, view: controller.View{Image: metadata.EmptyImage(), Self: o.Self, StaticConfig: o.Static}}
	if p.history, err = readHistory(o.FS, o.Config.LogDirs); err != nil {
		return nil, err
	}
	for _, step := range []func() error{
		p.readMetadata, p.planDefaults, p.planTopics, p.planGroups, p.planSecurity, p.planTxns, p.planProducers,
		p.planDirs,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// CheckLosses returns an error that lists the losses, unless there are none or the operator has
// accepted them.
func (p *Plan) CheckLosses() error {
	if len(p.Losses) == 0 || p.o.Config.AcceptLoss {
		return nil
	}
	return fmt.Errorf("cannot import without losing data or settings:\n  %s\nImport all log directories of a broker "+
		"that has an in-sync replica of every partition, or pass --accept-loss to import anyway",
		strings.Join(p.Losses, "\n  "))
}

// Warnings are the notes and the accepted losses.
func (p *Plan) Warnings() (lines []string) {
	if p.o.Config.AcceptLoss {
		for _, loss := range p.Losses {
			lines = append(lines, "accepted loss: "+loss)
		}
	}
	return append(lines, p.Notes...)
}

// Summary counts what is imported.
func (p *Plan) Summary() string {
	return fmt.Sprintf("%d topics with %d partitions, %d transactional ids, %d security records "+
		"(users, ACLs, quotas and tokens)",
		p.view.Image.TopicCount(), p.view.Image.PartitionCount(), len(p.txns), len(p.records))
}

func (p *Plan) note(format string, args ...any) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
}

func (p *Plan) noteLoss(format string, args ...any) {
	p.Losses = append(p.Losses, fmt.Sprintf(format, args...))
}

// add applies a command to the plan's view and appends it to the plan.
func (p *Plan) add(c metadata.Command) error {
	im, _, err := p.view.Image.Apply(p.view.Image.Index()+1, c)
	if err != nil {
		return err
	}
	p.view.Image, p.commands = im, append(p.commands, c)
	return nil
}

// digest returns a hash of the plan. It changes if Kafka runs again, or if other settings lead to
// another plan.
func (p *Plan) digest() string {
	h := sha256.New()
	fmt.Fprint(h, p.Found, p.commands, p.txns)
	if p.kafka != nil {
		fmt.Fprint(h, p.kafka.End)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// dirs are the directories that may hold the metadata log, in the order of the search.
func (o Options) dirs() []string {
	if dir := o.Static["metadata.log.dir"]; dir != "" {
		return append([]string{dir}, o.Config.LogDirs...)
	}
	return o.Config.LogDirs
}

// joinNames joins names for a note, and leaves out the end of a long list.
func joinNames(names []string) string {
	const most = 100
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
