package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// EncryptionText describes whether new objects are encrypted. Each broker has its own
// karst.store.key, so the text lists the brokers that it covers: those that have an object store
// and have responded.
func (a ArchiveReports) EncryptionText() string {
	const yes, no = "yes", "no, karst.store.key is not set"
	brokers := map[string][]int32{}
	for _, r := range a {
		switch {
		case r.Encrypts == nil: // it has no store
		case *r.Encrypts:
			brokers[yes] = append(brokers[yes], r.Broker)
		default:
			brokers[no] = append(brokers[no], r.Broker)
		}
	}
	var parts []string
	for _, status := range []string{no, yes} {
		if ids := slices.Sorted(slices.Values(brokers[status])); len(ids) == 1 {
			parts = append(parts, status+" (broker "+humanize.IDs(ids)+")")
		} else if len(ids) > 1 {
			parts = append(parts, status+" (brokers "+humanize.IDs(ids)+")")
		}
	}
	return "new objects encrypted: " + strings.Join(parts, "; ")
}

// Encryption returns the controller's last count of the objects, or nil if it has made none.
func (a ArchiveReports) Encryption() *kctlmsg.EncryptionStatus {
	if b := a.Backups(); b != nil && b.Encryption != nil && b.Encryption.CountedMs != 0 {
		return b.Encryption
	}
	return nil
}

// DescribeEncryptionKeys describes which keys the existing objects need, and how much data is
// unencrypted.
func (a ArchiveReports) DescribeEncryptionKeys() []string {
	failure := ""
	if b := a.Backups(); b != nil && b.Encryption != nil && b.Encryption.Error != "" {
		failure = " (the latest refresh failed: " + b.Encryption.Error + ")"
	}
	e := a.Encryption()
	if e == nil {
		return []string{
			"encryption keys of existing objects: unknown, because the controller has not yet counted the objects " +
				"that use each key" + failure,
		}
	}
	lines := []string{
		"existing objects as of " + humanize.Timestamp(e.CountedMs) + failure + ":",
		"  unencrypted: " + objectsText(e.Unencrypted),
	}
	ids := slices.Collect(maps.Keys(e.Keys))
	for _, r := range a {
		ids = append(ids, r.Keys...)
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		lines = append(lines, "  key "+id+": "+a.keyText(e, id))
	}
	if e.Unknown.Objects > 0 {
		lines = append(lines, "  key unknown: "+objectsText(e.Unknown))
	}
	return lines
}

// keyText describes the objects that need a key, and the key's position in each broker's
// karst.store.key. Users know their keys by position, not by id.
func (a ArchiveReports) keyText(e *kctlmsg.EncryptionStatus, id string) string {
	brokers := map[int][]int32{} // by the key's position
	for _, r := range a {
		if len(r.Keys) > 0 || r.Encrypts != nil && !*r.Encrypts { // otherwise it does not report its keys
			at := slices.Index(r.Keys, id)
			brokers[at] = append(brokers[at], r.Broker)
		}
	}
	text := "needed by " + objectsText(e.Keys[id])
	if e.Keys[id].Objects == 0 && (e.Unknown.Objects > 0 || e.Error != "") {
		text = "may be needed"
	}
	for _, at := range slices.Sorted(maps.Keys(brokers)) {
		who := FormatBrokerIDs(slices.Sorted(slices.Values(brokers[at])))
		switch at {
		case -1:
			text += "; MISSING on " + who
		case 0:
			text += "; encrypts new objects on " + who
		default:
			text += fmt.Sprintf("; at position %d in karst.store.key on %s", at+1, who)
		}
	}
	return text
}

func objectsText(n kctlmsg.ObjectCount) string {
	if n.Objects == 0 {
		return "no objects"
	}
	text := humanize.Count(n.Objects, "object") + " totaling " + humanize.Size(n.Bytes)
	if n.Backups > 0 {
		text += ", including the metadata of " + humanize.Count(n.Backups, "backup")
	}
	return text
}

func backupUnencrypted(b *kctlmsg.BackupStatus, _ time.Time) Finding {
	if b.HashesUnencrypted {
		return Finding{
			Severity: Warning, Setting: true, Fix: "set karst.store.key on every broker",
			Evidence: "the backups contain users' password hashes, and are not encrypted",
		}
	}
	e := b.Encryption
	if e == nil || e.Exposed == 0 {
		return Finding{}
	}
	fix := "make sure that karst.store.key is set on every broker. Then either wait for the unencrypted backups to " +
		"expire, or replace them: run `kctl backup create`"
	for _, name := range e.FirstExposed {
		fix += ", then `kctl backup delete " + humanize.ShellQuote(name) + " --yes`"
	}
	if e.Exposed > len(e.FirstExposed) {
		fix += ", and so on"
	}
	return Finding{
		Severity: Warning, Setting: true, Fix: fix,
		Evidence: "users' password hashes are still unencrypted in " + humanize.Count(e.Exposed, "backup"),
	}
}

// objectsUnencrypted only informs, because old records may have to stay for years.
func objectsUnencrypted(s *Snapshot) []Finding {
	e := s.Archive.Encryption()
	hasKey := func(r kctlmsg.ArchiveStatus) bool { return len(r.Keys) > 0 }
	if e == nil || e.Unencrypted.Objects == 0 || !slices.ContainsFunc(s.Archive, hasKey) {
		return nil
	}
	return []Finding{{
		Severity: Info, Subject: "object store", Setting: true,
		Evidence: "karst.store.key is set, but older data is still unencrypted: " + objectsText(e.Unencrypted),
		Fix: "wait until the records and backups in these objects have expired, or see \"Replace the old " +
			"objects\" in docs/backup.md",
	}}
}
