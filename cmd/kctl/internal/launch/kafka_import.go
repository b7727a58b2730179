package launch

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/node/kafkaimport"
	"github.com/karstlog/karst/internal/util/vfs"
)

// PlanKafkaImport plans an import of Kafka's data with these settings, and prints the warnings and
// a summary. If the import would be rejected, it returns the plan along with the error.
func PlanKafkaImport(s *ui.Session, loaded *configload.LoadedConfig) (*kafkaimport.Plan, error) {
	plan, err := importOptions(loaded).PlanImport()
	if err != nil {
		return nil, &exit.Error{Status: exit.Failed, Text: err.Error()}
	}
	for _, line := range plan.Warnings() {
		s.Info("warning: %s", line)
	}
	if err := plan.CheckLosses(); err != nil {
		return plan, &exit.Error{Status: exit.PreconditionFailed, Text: err.Error()}
	}
	s.Info("to import: %s", plan.Summary())
	return plan, nil
}

// DryRunKafkaImport is PlanKafkaImport, except that it plans nothing for a data directory with
// which a broker has already run, since no import would take place there.
func DryRunKafkaImport(s *ui.Session, loaded *configload.LoadedConfig) error {
	if o := importOptions(loaded); o.IsImportDone() {
		s.Info("nothing to import: a broker has already been started with the data directory %s", loaded.Broker.Data)
		return o.CheckDirsUnusedByKafka()
	}
	_, err := PlanKafkaImport(s, loaded)
	return err
}

func importOptions(l *configload.LoadedConfig) kafkaimport.Options {
	return kafkaimport.Options{
		FS: vfs.OS(), Config: l.Broker, Static: l.Static, Self: metadata.BrokerID(l.Broker.NodeID), Wall: time.Now,
	}
}
