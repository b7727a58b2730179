package plan

import (
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/config"
)

// setRegistryOwnership removes the setting that marks a topic as the schema registry's storage,
// unless the topic is restored under its original name and with all its schemas. A registry that
// could write to an empty topic would give new schemas the ids that restored records use.
func (p *planner) setRegistryOwnership(t BackupTopic, name string, configs map[string]string) {
	switch {
	case !controller.OwnedByRegistry(t.Backup.Image, t.Name):
	case name != t.Name:
		delete(configs, config.RegistryOwnerKey)
	case !t.IsBackedUp():
		delete(configs, config.RegistryOwnerKey)
		p.warnf(name, "The schemas are not in the backup, so the schema registry is read-only. Run `kctl schema "+
			"adopt` to make it writable, and import the schemas with their original IDs before any client registers "+
			"a schema. Otherwise, a new schema can receive an ID that restored records already use.")
	}
}

// warnAboutOtherRegistry adds a note if a single topic is restored into a cluster that does not
// have the backup's schema registry topic. The schema ids in the records then refer to different
// schemas, or to none.
func (p *planner) warnAboutOtherRegistry(t BackupTopic) {
	from, here := t.Backup.Image, p.View.Image
	if from.ClusterID() == here.ClusterID() {
		return
	}
	for other := range from.Topics() {
		if _, same := here.TopicByID(other.ID); !same && other.ID != t.ID && controller.OwnedByRegistry(from, other.Name) {
			p.notef("", "Schema IDs in the records refer to the original cluster's schema registry, whose topic is "+
				"%s. Unless you restore that topic too, the IDs refer to different schemas in this cluster, or to none.",
				other.Name)
		}
	}
}
