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

// The thresholds for the used fraction of a log directory. Above DiskGrowthThreshold, a directory
// is also reported if its usage grows fast.
const (
	DiskGrowthThreshold = diskWarning / 2
	diskWarning         = 0.85
	diskCritical        = 0.95
)

// WriteFailureFindings returns the findings about log directories, replicas and metadata logs that
// reject writes. The evidence of each finding names its broker.
func WriteFailureFindings(c Cluster) []Finding {
	s := &Snapshot{Cluster: c}
	return slices.Concat(dirProblemCheck(kctlmsg.DirProblemOffline)(s), dirProblemCheck(kctlmsg.DirProblemStalled)(s),
		dirProblemCheck(kctlmsg.DirProblemFull)(s),
		replicasOffline(s), metadataStalled(s))
}

// dirProblemCheck makes the check for one kind of problem with log directories.
func dirProblemCheck(kind string) func(*Snapshot) []Finding {
	fix := map[string]string{
		kctlmsg.DirProblemOffline: "repair or replace the disk, then restart the broker. If the disk works but a file on " +
			"it remains unreadable, remount the file system before the restart",
		kctlmsg.DirProblemStalled: "check the disk; writes resume when it responds again",
	}[kind]
	return func(s *Snapshot) (out []Finding) {
		for _, m := range s.RegisteredBrokers() {
			for _, d := range m.Node.DirProblems {
				if d.Kind != kind {
					continue
				}
				f := Finding{
					Severity: Critical, Subject: FindingSubjectForBroker(m.ID) + " " + d.Path, Fix: fix, unhealthy: true,
					Evidence: fmt.Sprintf("broker %d: %s is %s: %s", m.ID, d.Path, d.Kind, dirCause(d)),
				}
				if kind == kctlmsg.DirProblemFull {
					f.needsSpaceOn = []int32{m.ID}
					f = withSpaceAdvice(s, f, m.ID, d.Path)
				}
				out = append(out, f)
			}
		}
		return out
	}
}

// dirCause is the reason for a directory's problem, without the path that the evidence already names.
func dirCause(d kctlmsg.DirProblem) string {
	cause := strings.TrimPrefix(d.Reason, d.Path+" is offline: ")
	cause = strings.TrimPrefix(cause, "log "+d.Path+": ")
	return strings.Replace(cause, "the disk of "+d.Path+" ", "the disk ", 1)
}

func replicasOffline(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		if n := m.Node.OfflineReplicas; n > 0 {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true,
				Evidence: fmt.Sprintf("broker %d cannot serve %d of its replicas", m.ID, n),
				Fix:      "fix the affected log directory or partition log, which `kctl doctor` reports separately",
			})
		}
	}
	return out
}

func metadataStalled(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		if m.Node.MetadataError != "" {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true,
				Evidence: fmt.Sprintf("broker %d: %s", m.ID, m.Node.MetadataError), needsSpaceOn: []int32{m.ID},
				Fix: "check the health and free space of the disk that holds the broker's data directory (--data); " +
					"the broker exits if a write to the metadata log takes longer than karst.metadata.stall.ms",
			})
		}
	}
	return out
}

// disks lists the log directories that are online.
func (s *Snapshot) disks() []Disk {
	out := slices.Clone(s.Disks)
	for _, m := range s.RegisteredBrokers() {
		for _, d := range m.Node.Dirs {
			if d.Error == "" {
				out = append(out, Disk{m.ID, d.Path, d.Total, d.Usable})
			}
		}
	}
	return out
}

// fileSystems lists the online log directories with one entry for each file system, under the path
// of its first directory. The result others lists the further directories on each file system.
func (s *Snapshot) fileSystems() (out []Disk, others map[Disk][]string) {
	dirs := map[int32][]kctlmsg.LogDir{}
	for _, d := range s.Disks {
		dirs[d.Broker] = append(dirs[d.Broker], kctlmsg.LogDir{Path: d.Path, Total: d.Total, Usable: d.Usable})
	}
	for _, m := range s.RegisteredBrokers() {
		dirs[m.ID] = append(dirs[m.ID], m.Node.Dirs...)
	}
	others = map[Disk][]string{}
	for _, id := range slices.Sorted(maps.Keys(dirs)) {
		for _, d := range kctlmsg.GroupDirsByDisk(dirs[id]) {
			disk := Disk{id, d.Paths[0], d.Total, d.Usable}
			out, others[disk] = append(out, disk), d.Paths[1:]
		}
	}
	return out, others
}

func diskSizeUnknown(s *Snapshot) (out []Finding) {
	for _, d := range s.disks() {
		if d.Total <= 0 && len(s.Nodes) > 0 {
			out = append(out, Finding{
				Severity: Info, Subject: FindingSubjectForBroker(d.Broker) + " " + d.Path,
				Evidence: "the file system does not report its size, so karst.disk.reserve cannot stop writes before " +
					"the disk is full",
				Fix: "limit topic sizes with retention.bytes, and monitor the free space externally",
			})
		}
	}
	return out
}

func diskRecheckDelay(s *Snapshot) time.Duration {
	unknown := func(d Disk) bool {
		_, reported := s.growthReport(d)
		return d.UsedFraction() > DiskGrowthThreshold && !reported
	}
	if slices.ContainsFunc(s.disks(), unknown) {
		return time.Second
	}
	return 0
}

// disksFilling reports disks that are nearly full or are filling fast. However full a disk is, the
// cluster stays healthy until the disk rejects writes.
func disksFilling(s *Snapshot) (out []Finding) {
	disks, others := s.fileSystems()
	for _, d := range disks {
		f := Finding{
			Severity: Warning, Subject: FindingSubjectForBroker(d.Broker) + " " + d.Path,
			Evidence: fmt.Sprintf("%.0f%% of %s used", 100*d.UsedFraction(), humanize.Size(d.Total)),
		}
		if s.isFull(d) {
			f.needsSpaceOn = []int32{d.Broker}
		}
		left, soon := s.timeUntilFull(d)
		if soon {
			f.Evidence += fmt.Sprintf(", full in %s at the current rate", humanize.Duration(left))
		}
		if len(others[d]) > 0 {
			f.Evidence += "; other log directories on the same file system: " + strings.Join(others[d], ", ")
		}
		if d.UsedFraction() > diskCritical {
			f.Severity = Critical
		}
		if d.UsedFraction() > diskWarning || soon && d.UsedFraction() > DiskGrowthThreshold {
			out = append(out, withSpaceAdvice(s, f, d.Broker, d.Path))
		}
	}
	return out
}

// growthReport returns the broker's report on a disk's directory, if the snapshot includes the
// brokers' measurements of growth.
func (s *Snapshot) growthReport(d Disk) (kctlmsg.LogDir, bool) {
	for _, dir := range s.Nodes[d.Broker].Dirs {
		if s.Growth && dir.Path == d.Path {
			return dir, true
		}
	}
	return kctlmsg.LogDir{}, false
}

// growth returns by how many bytes a disk's usage has grown during span, or a span of 0 if that is
// unknown. For an Apache Kafka broker, it compares the two snapshots. That would be misleading for
// a Karst broker, which allocates its journal and its segments in steps, so a Karst broker reports
// its steady growth itself.
func (s *Snapshot) growth(d Disk) (bytes int64, span time.Duration) {
	if dir, ok := s.growthReport(d); ok {
		return dir.Grown, time.Duration(dir.GrownInMs) * time.Millisecond
	}
	if s.Recheck != nil {
		for _, then := range s.Recheck.disks() {
			if then.Broker == d.Broker && then.Path == d.Path {
				return d.Usable - then.Usable, s.Recheck.Taken.Sub(s.Taken)
			}
		}
	}
	return 0, 0
}

// isFull reports whether a disk is so full that produce requests are rejected.
func (s *Snapshot) isFull(d Disk) bool {
	return slices.ContainsFunc(s.Nodes[d.Broker].DirProblems, func(p kctlmsg.DirProblem) bool {
		return p.Path == d.Path && p.Kind == kctlmsg.DirProblemFull
	})
}

// timeUntilFull estimates from a disk's growth how long it will take to reach its reserve. soon is
// false if that is more than 12 hours, or if the disk already rejects writes.
func (s *Snapshot) timeUntilFull(d Disk) (left time.Duration, soon bool) {
	if s.isFull(d) {
		return 0, false
	}
	room := d.Usable
	for _, dir := range s.Nodes[d.Broker].Dirs {
		if dir.Path == d.Path {
			room = max(0, room-dir.Reserve)
		}
	}
	bytes, span := s.growth(d)
	seconds := float64(room) / float64(max(bytes, 1)) * span.Seconds()
	if bytes <= 0 || seconds >= (12*time.Hour).Seconds() {
		return 0, false
	}
	return time.Duration(seconds * float64(time.Second)), true
}
