package config

import (
	"fmt"
	"strings"
)

func (l *Layers) hasStore() bool { return strings.TrimSpace(l.Static[storeOption]) != "" }

const needsStore = "start the brokers with --store, or set karst.store"

// checkArchive applies Kafka's rules for tiered topics. The errors have Kafka's wording,
// because tools match on it.
func (l *Layers) checkArchive() error {
	p := parser{layers: l, scope: ScopeTopic}
	tiered := p.bool(tieredOption)
	conflict := func(reason string) error { return &ConflictError{Names: []string{tieredOption}, Reason: reason} }
	switch {
	case !l.hasStore() && tiered:
		return conflict("Tiered Storage functionality is disabled in the broker. " +
			"Topic cannot be configured with remote log storage. To enable it, " + needsStore + ".")
	case !l.hasStore() && p.bool(backupOption) && p.source(backupOption) == SourceTopic:
		return errBackupWithoutStore()
	case !tiered:
		return nil
	case strings.Contains(p.string("cleanup.policy"), "compact"):
		return conflict("Remote log storage only supports topics with cleanup.policy=delete or " +
			"cleanup.policy being an empty list.")
	}
	for _, unit := range []string{"bytes", "ms"} {
		if err := p.checkLocalRetention(unit); err != nil {
			return err
		}
	}
	return nil
}

func errBackupWithoutStore() error {
	return &ConflictError{
		Names: []string{backupOption}, Reason: "karst.backup=true requires an object store: " + needsStore,
	}
}

// checkLocalRetention checks retention.UNIT, local.retention.UNIT and remote.copy.lag.UNIT against
// each other. UNIT is "ms" or "bytes".
func (p *parser) checkLocalRetention(unit string) error {
	totalName, localName, lagName := "retention."+unit, "local.retention."+unit, "remote.copy.lag."+unit
	total, local := p.int64(totalName), p.int64(localName)
	if local == inherit {
		local = total
	}
	invalid := func(name, format string, other string, limit int64) error {
		return &ValueError{Name: name, Value: p.string(name), Reason: fmt.Sprintf(format, other, limit)}
	}
	switch {
	case total >= 0 && local == -1:
		return invalid(localName, "Value must not be -1 as %s value is set as %d.", totalName, total)
	case total >= 0 && local > total:
		return invalid(localName, "Value must not be more than %s property value: %d", totalName, total)
	case local >= 0 && p.int64(lagName) > local:
		return invalid(lagName, "Value must not exceed %s (effective value: %d)", localName, local)
	case local != total && p.bool("remote.log.copy.disable"):
		return &ConflictError{
			Names: []string{localName, totalName},
			Reason: "When `remote.log.copy.disable` is set to true, the `" + localName + "` and `" + totalName +
				"` must be set to the identical value because there will be no more logs copied to the remote storage.",
		}
	}
	return nil
}

// CheckDisablingTiering rejects a change of a topic's settings that would delete its tiered
// records, unless the settings explicitly ask for that deletion (KIP-950).
func CheckDisablingTiering(before, after map[string]string) error {
	was := parser{layers: &Layers{Topic: before}, scope: ScopeTopic}
	is := parser{layers: &Layers{Topic: after}, scope: ScopeTopic}
	if !was.bool(tieredOption) || is.bool(tieredOption) || is.bool("remote.log.delete.on.disable") {
		return nil
	}
	return &ConflictError{
		Names: []string{tieredOption},
		Reason: "It is invalid to disable remote storage without deleting remote data. " +
			"If you want to keep the remote data and turn to read only, please set " +
			"`remote.storage.enable=true,remote.log.copy.disable=true`. " +
			"If you want to disable remote storage and delete all remote data, please set " +
			"`remote.storage.enable=false,remote.log.delete.on.disable=true`.",
	}
}

// CheckArchiveDefaults checks the defaults that the broker's layers give to tiering and backup.
func CheckArchiveDefaults(l Layers) error {
	l.Topic = nil
	p := parser{layers: &l, scope: ScopeTopic}
	if !l.hasStore() {
		if p.bool(backupOption) {
			return errBackupWithoutStore()
		}
		return nil
	}
	if err := p.checkLocalRetention("bytes"); err != nil {
		return err
	}
	return p.checkLocalRetention("ms")
}
