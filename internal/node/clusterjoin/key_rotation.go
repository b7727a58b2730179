package clusterjoin

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The cluster's certificate authority (CA) and the gossip key are rotated in three steps, so that
// any two brokers always have one in common: trust the new one, use it, and drop the old one. Each
// step is a change of files. A broker watches its files and reports which keys are in effect, so
// that `kctl cluster rotate` takes a step only when all brokers have taken the previous one.

const keysInterval = time.Second

// keys holds the certificates and gossip keys that are in effect between brokers.
type keys struct {
	source *certs.Source // of the cluster port; nil: plain text

	mu struct {
		sync.Mutex
		material *certs.Material // the certificates against which open connections were checked
		gossip   [][]byte
	}
}

// watchKeyFiles applies changes of the certificate and gossip key files until ctx ends.
func (m *Member) watchKeyFiles(ctx context.Context) error {
	rejected := ""
	for timeutil.Sleep(ctx.Done(), keysInterval) {
		m.recheckPeers()
		err := m.reloadGossipKeys()
		m.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindKeyReload, Name: "karst.gossip.key.file"}, err)
		if err == nil {
			rejected = ""
		} else if err.Error() != rejected {
			rejected = err.Error()
			m.o.Logger.Error("rejected the gossip key file; the previous keys remain in use", "err", err)
		}
	}
	return nil
}

// recheckPeers and reloadGossipKeys are the only writers of m.keys after Open, so they read it
// without the lock.
func (m *Member) recheckPeers() {
	k := &m.keys
	if k.source == nil || k.source.Current() == k.mu.material {
		return
	}
	current := k.source.Current()
	m.transport.RecheckCertificates()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.material = current
}

func (m *Member) reloadGossipKeys() error {
	k := &m.keys
	read, err := gossipKeys(m.o.Config.Cluster.GossipKeyFile)
	if err != nil || slices.EqualFunc(read, k.mu.gossip, bytes.Equal) {
		return err
	}
	if err := m.gossip.SetKeys(read); err != nil {
		return err
	}
	m.o.Logger.Info("gossip keys reloaded", "keys", len(read))
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.gossip = read
	return nil
}

// ClusterKeys describes the CAs and gossip keys that are in effect.
func (m *Member) ClusterKeys() *kctlmsg.ClusterKeys {
	m.keys.mu.Lock()
	defer m.keys.mu.Unlock()
	out := &kctlmsg.ClusterKeys{}
	for i, key := range m.keys.mu.gossip {
		out.Gossip.Add(key, i == 0)
	}
	if material := m.keys.mu.material; material != nil {
		for _, ca := range material.Trusted {
			out.CA.Add(ca.Raw, material.Certificate.Leaf.CheckSignatureFrom(ca) == nil)
		}
	}
	return out
}

// gossipKeys reads a file with one key in base64 on each line.
func gossipKeys(name string) ([][]byte, error) {
	if name == "" {
		return nil, nil
	}
	b, err := os.ReadFile(name)
	if err == nil {
		b, err = textfile.DecodeText(b)
	}
	if err != nil {
		return nil, err
	}
	var keys [][]byte
	for line := range strings.FieldsSeq(string(b)) {
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return nil, fmt.Errorf("line %d is not valid base64", len(keys)+1)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s contains no key", name)
	}
	return keys, nil
}
