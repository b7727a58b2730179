package kafkaimport

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/kafkaimport/kraft"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// readMetadata reads Kafka's metadata log, if there is one that describes these directories.
func (p *Plan) readMetadata() error {
	const lost = "users, ACLs, quotas and settings are not imported, and partitions that exist only on other brokers " +
		"may not be detected"
	auth := p.o.Config.Authorization
	dir, found := findInDirs(p.o.FS, p.o.dirs(), kraft.DirName)
	var why string
	switch {
	case p.history == karstLast:
		// Importing Kafka's outdated log would bring back deleted users, and the old values of
		// retention limits that have since been raised.
		why = "Karst has used these directories more recently than Kafka"
	case !found:
		why = kraft.DirName + " was not found (ZooKeeper data is not read; for KRaft, set metadata.log.dir)"
	default:
		s, err := kraft.Read(p.o.FS, dir)
		if err == nil {
			err = p.checkMetadataCurrent(dir, s)
		}
		if err == nil {
			p.useMetadata(dir, s)
			return nil
		}
		if auth.Enabled { // the log may hold Deny rules
			return fmt.Errorf("cannot import Kafka's metadata: %w; restore %s from another node, or move it "+
				"elsewhere to import only topics",
				err, kraft.DirName)
		}
		why = fmt.Sprintf("Kafka's metadata log is unusable (%v)", err)
	}
	if len(p.Found.Topics) == 0 {
		return nil
	}
	p.note("%s: %s", why, lost)
	if auth.Enabled && auth.AllowIfNoACL {
		p.noteLoss("without Kafka's ACLs, allow.everyone.if.no.acl.found=true gives every user access to every " +
			"topic; set it to false until the ACLs have been recreated")
	}
	return nil
}

// checkMetadataCurrent rejects a metadata log that is not the one with which Kafka last used the
// directories.
func (p *Plan) checkMetadataCurrent(dir string, s *kraft.State) error {
	owner, err := files.ReadMetaProperties(p.o.FS, filepath.Dir(dir))
	if err == nil && p.Found.ClusterID != "" && owner.ClusterID != p.Found.ClusterID {
		return fmt.Errorf("%s belongs to cluster %s, but the logs belong to cluster %s",
			dir, owner.ClusterID, p.Found.ClusterID)
	}
	for _, logDir := range p.o.Config.LogDirs {
		if m, err := files.ReadMetaProperties(p.o.FS, logDir); err == nil && m.Version == 0 {
			return fmt.Errorf("%s is outdated: Kafka was running in ZooKeeper mode when it last used %s", dir, logDir)
		}
		// A broker's epoch is the offset at which it registered.
		var stop struct{ BrokerEpoch int64 }
		b, _ := files.Read(p.o.FS, filepath.Join(logDir, dirstate.KafkaCleanShutdownFile), files.MaxIdentityFileBytes)
		if json.Unmarshal(b, &stop) == nil && stop.BrokerEpoch >= s.End {
			return fmt.Errorf("%s is outdated: it ends at offset %d, but the Kafka broker last registered at "+
				"metadata offset %d",
				dir, s.End, stop.BrokerEpoch)
		}
	}
	return nil
}

func (p *Plan) useMetadata(dir string, s *kraft.State) {
	p.MetadataDir, p.kafka, p.nextProducerID = dir, s, s.NextProducerID
	if s.TornBytes > 0 {
		p.note("Kafka's metadata log ends with an incomplete batch; the last %d bytes are not imported", s.TornBytes)
	}
	if len(s.UnknownTypes) > 0 {
		p.note("Kafka's metadata log contains records of unknown types %v, which are not imported", s.UnknownTypes)
	}
}

// planSecurity adds Kafka's valid users, ACLs, quotas and tokens to the plan.
func (p *Plan) planSecurity() error {
	if p.kafka == nil {
		return nil
	}
	var invalid, denials []string
	hasACL := false
	p.records = slices.DeleteFunc(slices.Collect(maps.Values(p.kafka.Records)), func(r metadata.SecurityRecord) bool {
		var name string
		var err error
		switch r := r.(type) {
		case metadata.SCRAMCredential:
			name, err = "user "+r.User, r.Check()
		case metadata.ACL:
			name, err, hasACL = acl.Binding(r).String(), acl.Binding(r).Check(), true
		case metadata.Quota:
			name, err = quota.FormatEntity(quota.EntityParts(r.Entity)), quota.ValidateRule(quota.Rule(r))
		}
		rule, _ := r.(metadata.ACL)
		switch {
		case err == nil:
		case rule.Permission == acl.Deny && p.o.Config.Authorization.Enabled: // leaving it out may grant access
			denials = append(denials, fmt.Sprintf("%s cannot be imported: %v", name, err))
		default:
			invalid = append(invalid, fmt.Sprintf("%s is not imported: %v", name, err))
		}
		return err != nil
	})
	slices.Sort(invalid)
	slices.Sort(denials)
	p.Notes, p.Losses = append(p.Notes, invalid...), append(p.Losses, denials...)
	if hasACL && !p.o.Config.Authorization.Enabled {
		p.note("the imported ACLs are not enforced; set authorizer.class.name")
	}
	return nil
}
