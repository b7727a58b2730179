package expiry

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// If every message carried all reports, the traffic would grow with the cube of the number of
// brokers. Instead, each message carries a Hash of the sender's reports, and omits the reports that
// the receiver has according to its latest Hash.
//
// Sending a report does not guarantee that the receiver has it, because Merge discards a report
// that does not match the receiver's metadata. A report is therefore resent until the receiver's
// own hash includes it. A missing or unrecognized hash causes all reports to be sent.

// ReportsHash identifies a set of reports by their broker ids and incarnations. That is sufficient,
// because a broker's static settings do not change while it runs. Zero means that the set is
// unknown.
type ReportsHash uint64

// maxChangeHistory is how many changes a reportSet remembers. It covers a restart of every broker in a
// large cluster. A peer that is further behind receives all reports.
const maxChangeHistory = 256

// reportSet holds the latest known report of each broker.
type reportSet struct {
	byID map[metadata.BrokerID]SettingsReport
	hash ReportsHash // the XOR of the hashes of all reports
	// changes lists the latest changes, oldest first. When one broker restarts, it lets the others
	// send only that broker's report to each other.
	changes []change
}

// change records that a broker's report was set or removed while the set had the hash before.
type change struct {
	before ReportsHash
	id     metadata.BrokerID
}

func (rs *reportSet) set(id metadata.BrokerID, r SettingsReport) {
	if old, has := rs.byID[id]; has && old.Incarnation == r.Incarnation {
		return
	}
	rs.remove(id)
	rs.byID[id] = r
	rs.hash ^= hashOf(id, r)
}

func (rs *reportSet) remove(id metadata.BrokerID) {
	rs.changes = append(rs.changes[max(0, len(rs.changes)+1-maxChangeHistory):], change{rs.hash, id})
	if old, has := rs.byID[id]; has {
		delete(rs.byID, id)
		rs.hash ^= hashOf(id, old)
	}
}

func hashOf(id metadata.BrokerID, r SettingsReport) ReportsHash {
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(r.Incarnation[:], uint32(id)))
	return ReportsHash(binary.BigEndian.Uint64(sum[:]))
}

// missingFrom returns the reports that a broker whose set has the hash h may be missing.
func (rs *reportSet) missingFrom(h ReportsHash) map[metadata.BrokerID]SettingsReport {
	if h != 0 && h == rs.hash {
		return nil
	}
	first := slices.IndexFunc(rs.changes, func(c change) bool { return c.before == h })
	if h == 0 || first < 0 {
		return maps.Clone(rs.byID)
	}
	missing := map[metadata.BrokerID]SettingsReport{}
	for _, c := range rs.changes[first:] {
		if r, has := rs.byID[c.id]; has {
			missing[c.id] = r
		}
	}
	return missing
}

// supportedLevel is a key of SettingsReport.Static that is not a setting. Reports are stored, so a
// broker's cluster level is still known while it is down. A broker of 0.8.0 relays the key, but
// would drop a new field.
const supportedLevel = "supported level"

// ownReport returns the report of a broker with the given static settings.
func ownReport(self metadata.Member, static map[string]string) SettingsReport {
	r := SettingsReport{self.Incarnation, config.UniformDefaultSettings(static)}
	r.Static[fsyncBuiltIn] = "true"
	r.Static[supportedLevel] = strconv.Itoa(int(metadata.SupportedLevel()))
	return r
}

// SupportedLevelOf returns the highest cluster level that the given incarnation of another broker
// has reported, or metadata.UnknownLevel.
func (d PeerDefaults) SupportedLevelOf(m metadata.Member) metadata.ClusterLevel {
	level, err := strconv.ParseInt(d.Static[m.Broker][supportedLevel], 10, 32)
	if err != nil || d.Incarnations[m.Broker] != m.Incarnation {
		return metadata.UnknownLevel
	}
	return metadata.ClusterLevel(level)
}
