package bootstrap

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

// membershipFileName is the file in the data directory that stores the broker's cluster membership.
const membershipFileName = "cluster.json"

// Membership records which cluster a data directory belongs to. It is synced to disk before any
// other broker learns of it.
type Membership struct {
	Directory uuid.UUID         // the data directory's id, generated at the first startup
	ClusterID uuid.UUID         // zero if the directory belongs to no cluster yet
	Node      metadata.BrokerID // valid only if ClusterID or Promise is set
	// Promise is the one cluster that this broker is willing to form; nil: none. It stays until that cluster has formed.
	Promise *FormationPromise
	// HasSeenLog is set once this broker has seen the cluster's metadata log. From then on an empty log means data loss.
	HasSeenLog bool
	// FromVoters is set if Kafka's quorum settings configured this broker at its first startup.
	// Otherwise those settings are ignored.
	FromVoters  bool
	ClusterPort int // the port bound at the last startup; set only with FromVoters
	// AdvertisesHostName is false in data directories from releases that advertised the cluster port's IP
	// address even if a host name was configured. The other brokers of such a cluster may be unable
	// to resolve that name, so the address stays in use.
	AdvertisesHostName bool
}

// FormationPromise is a broker's agreement to form one new cluster and no other. It names the
// founding members, in the order of their broker ids.
type FormationPromise struct {
	ClusterID uuid.UUID
	Members   []FoundingBroker
	// Initiator is the data directory id of the broker that initiates the cluster. Only that broker
	// writes the first entry of the metadata log, after all members have agreed. The promise is
	// therefore void once the initiator reports that it has abandoned the cluster.
	Initiator uuid.UUID
}

// FoundingBroker is a broker that takes part in forming a cluster.
type FoundingBroker struct {
	Directory uuid.UUID
	Node      metadata.BrokerID // NoBroker: none was given
	Addr      string            // HOST:PORT of the broker's cluster port
	Rack      string            // known only to the initiator, once all have promised
}

// isInitiator reports whether this broker is the initiator of the cluster that it has promised to
// form.
func (r Membership) isInitiator() bool { return r.Promise != nil && r.Promise.Initiator == r.Directory }

// findMember returns the founding member with the given directory id.
func (p *FormationPromise) findMember(directory uuid.UUID) (FoundingBroker, bool) {
	for _, c := range p.Members {
		if c.Directory == directory {
			return c, true
		}
	}
	return FoundingBroker{}, false
}

// sameCluster reports whether two promises are about the same cluster; addresses may have changed.
func (p *FormationPromise) sameCluster(q *FormationPromise) bool {
	return p.ClusterID == q.ClusterID && slices.EqualFunc(p.Members, q.Members, func(a, b FoundingBroker) bool {
		return a.Directory == b.Directory && a.Node == b.Node
	})
}

// fileMembership is the JSON form of Membership, with ids as readable text.
type fileMembership struct {
	Directory  string       `json:"directory_id"`
	Cluster    string       `json:"cluster_id,omitempty"`
	Node       int32        `json:"node_id"`
	HasSeenLog bool         `json:"settled,omitempty"`
	Promise    *filePromise `json:"promise,omitempty"`

	FromVoters         bool `json:"from_voters,omitempty"`
	ClusterPort        int  `json:"cluster_port,omitempty"`
	AdvertisesHostName bool `json:"named,omitempty"`
}

type filePromise struct {
	Cluster   string       `json:"cluster_id"`
	Initiator string       `json:"from_directory_id"`
	Members   []fileMember `json:"members"`
}

type fileMember struct {
	Directory string `json:"directory_id"`
	Node      int32  `json:"node_id"`
	Addr      string `json:"addr"`
	Rack      string `json:"rack,omitempty"`
}

func idText(id uuid.UUID) string {
	if id.IsZero() {
		return ""
	}
	return id.String()
}

func (r Membership) encode() ([]byte, error) {
	f := fileMembership{Directory: r.Directory.String(), Cluster: idText(r.ClusterID), Node: int32(r.Node), HasSeenLog: r.HasSeenLog}
	f.FromVoters, f.ClusterPort, f.AdvertisesHostName = r.FromVoters, r.ClusterPort, r.AdvertisesHostName
	if r.Promise != nil {
		f.Promise = &filePromise{Cluster: r.Promise.ClusterID.String(), Initiator: r.Promise.Initiator.String()}
		for _, c := range r.Promise.Members {
			f.Promise.Members = append(f.Promise.Members, fileMember{c.Directory.String(), int32(c.Node), c.Addr, c.Rack})
		}
	}
	b, err := json.MarshalIndent(f, "", "  ")
	return append(b, '\n'), err
}

// idParser parses ids and keeps the first error.
type idParser struct{ err error }

func (p *idParser) id(text string, required bool) uuid.UUID {
	if text == "" && !required {
		return uuid.UUID{}
	}
	id, err := uuid.Parse(text)
	p.err = errors.Join(p.err, err)
	return id
}

func decodeMembership(b []byte) (Membership, error) {
	var f fileMembership
	if err := json.Unmarshal(b, &f); err != nil {
		return Membership{}, err
	}
	var p idParser
	r := Membership{
		Directory: p.id(f.Directory, true), ClusterID: p.id(f.Cluster, false),
		Node: metadata.BrokerID(f.Node), HasSeenLog: f.HasSeenLog,
	}
	r.FromVoters, r.ClusterPort, r.AdvertisesHostName = f.FromVoters, f.ClusterPort, f.AdvertisesHostName
	if f.Promise != nil {
		r.Promise = &FormationPromise{ClusterID: p.id(f.Promise.Cluster, true), Initiator: p.id(f.Promise.Initiator, true)}
		for _, m := range f.Promise.Members {
			c := FoundingBroker{p.id(m.Directory, true), metadata.BrokerID(m.Node), m.Addr, m.Rack}
			r.Promise.Members = append(r.Promise.Members, c)
		}
		if _, ok := r.Promise.findMember(r.Directory); !ok {
			p.err = errors.Join(p.err, errors.New("the list of the cluster's initial brokers omits this broker"))
		}
	}
	return r, p.err
}

// LoadMembership reads the cluster membership that is stored in a data directory. It returns false
// if none is stored.
func LoadMembership(files vfs.FS, dir string) (Membership, bool, error) {
	path := filepath.Join(dir, membershipFileName)
	b, found, err := vfs.ReadFile(files, path)
	if err != nil {
		return Membership{}, false, err
	}
	if !found {
		return Membership{Node: metadata.NoBroker}, false, nil
	}
	r, err := decodeMembership(b)
	if err != nil {
		return Membership{}, false, fmt.Errorf("%s is corrupt: %w. Restore the file if you have a copy. Otherwise, %s",
			path, err, quorum.RejoinAdvice)
	}
	return r, true, nil
}

// SaveMembership replaces the data directory's stored cluster membership atomically and durably.
func SaveMembership(files vfs.FS, dir string, r Membership) error {
	b, err := r.encode()
	if err != nil {
		return err
	}
	if err := files.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := vfs.WriteAtomic(files, filepath.Join(dir, membershipFileName), b); err != nil {
		return err
	}
	return files.SyncDir(filepath.Dir(dir)) // dir itself may be new
}
