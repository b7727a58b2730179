package clustercmd

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A secret that all brokers share is rotated in three steps, so that any two brokers that are at
// most one step apart can communicate. The state is stored as files in the directory of `kctl
// cluster certs`. Here A is the old secret and B is the new one:
//
//	step  FILE  FILE.next  FILE.old
//	      A
//	add   A     B                    all accept B
//	use   B                A         all use B
//	drop  B                          all reject A
//
// The brokers' directories are derived from these files, so an interrupted step can be repeated.

const (
	clusterCAKey = "cluster-ca.key"
	gossipKey    = "gossip.key"
)

// sharedSecret is the rotation state of the cluster CA or the gossip key: the contents of FILE,
// FILE.next and FILE.old.
type sharedSecret struct {
	path               string
	current, next, old []byte // nil: no such file
}

func readSecret(dir, name string) (s sharedSecret, err error) {
	s.path = filepath.Join(dir, name)
	if s.current, err = os.ReadFile(s.path); err != nil {
		return s, err
	}
	for suffix, content := range map[string]*[]byte{".next": &s.next, ".old": &s.old} {
		if *content, err = os.ReadFile(s.path + suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return s, err
		}
	}
	return s, nil
}

func (s sharedSecret) isCA() bool { return filepath.Base(s.path) == clusterCAKey }

// nextStep returns the step that comes next.
func (s sharedSecret) nextStep() string {
	switch {
	case s.next != nil:
		return "use"
	case s.old != nil:
		return "drop"
	}
	return "add"
}

// performNextStep performs the next step of the rotation (add, use or drop) on the secret's files.
func (s sharedSecret) performNextStep(now time.Time) (err error) {
	switch s.nextStep() {
	case "use":
		if err := vfs.WriteUserFile(s.path+".old", s.current, 0o600, 0o755); err != nil {
			return err
		}
		if err := os.Rename(s.path+".next", s.path); err != nil {
			return err
		}
		return vfs.SyncDirIfPossible(vfs.OS(), filepath.Dir(s.path))
	case "drop":
		return os.Remove(s.path + ".old")
	}
	fresh := newSharedKey()
	if s.isCA() {
		if fresh, err = newAuthority("Karst cluster CA "+now.UTC().Format(time.RFC3339), now); err != nil {
			return err
		}
	}
	return vfs.WriteUserFile(s.path+".next", fresh, 0o600, 0o755)
}

// newSharedKey returns the file contents for a new random gossip key or object store key.
func newSharedKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return []byte(base64.StdEncoding.EncodeToString(key) + "\n")
}

// fileForBrokers returns the contents of the CA or gossip key file that brokers get, and the key
// ring that a broker reports once it has read that file.
func (s sharedSecret) fileForBrokers() (file []byte, ring kctlmsg.KeyRing, err error) {
	for _, content := range [][]byte{s.current, s.next, s.old} {
		if content != nil && s.isCA() {
			pair, err := tls.X509KeyPair(content, content)
			if err != nil {
				return nil, ring, exit.Wrap(s.path, err)
			}
			ring.Add(pair.Leaf.Raw, file == nil)
			file = append(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Leaf.Raw})...)
			continue
		}
		for line := range strings.FieldsSeq(string(content)) {
			key, err := base64.StdEncoding.DecodeString(line)
			if err != nil {
				return nil, ring, exit.Wrap(s.path, err)
			}
			ring.Add(key, file == nil)
			file = append(file, line+"\n"...)
		}
	}
	return file, ring, nil
}

// brokerDirs returns the broker directories that are next to the secret's file.
func (s sharedSecret) brokerDirs() (dirs []string) {
	root := filepath.Dir(s.path)
	found, _ := fs.Glob(os.DirFS(root), "*/"+gossipKey) // the pattern is valid
	for _, name := range found {
		dirs = append(dirs, filepath.Join(root, filepath.Dir(name)))
	}
	return dirs
}

// verifyBrokerDirs fails if a broker would reject the cluster port's files in its directory.
func (s sharedSecret) verifyBrokerDirs(now time.Time) error {
	for _, dir := range s.brokerDirs() {
		path := filepath.Join(dir, "cluster.pem")
		m, err := certs.Config{KeyStore: path, TrustStore: filepath.Join(dir, "cluster-ca.pem")}.Load()
		if err == nil {
			err = m.Verify(certs.RoleClusterPort, now).Fault
		}
		if err != nil {
			return &exit.Error{
				Status: exit.PreconditionFailed, Text: path + ": " + err.Error(),
				Advice: "reissue the certificate with `kctl cluster certs`, or move the directory elsewhere if its " +
					"broker was decommissioned",
			}
		}
	}
	return nil
}

// writeToBrokerDirs writes the secret's current state into each broker's directory, and returns
// those directories.
func (s sharedSecret) writeToBrokerDirs(now time.Time) (dirs []string, err error) {
	root := filepath.Dir(s.path)
	file, _, err := s.fileForBrokers()
	if err != nil {
		return nil, err
	}
	for _, dir := range s.brokerDirs() {
		if s.isCA() {
			err = errors.Join(vfs.WriteUserFile(filepath.Join(dir, "cluster-ca.pem"), file, 0o644, 0o755), s.reissue(dir, now))
		} else {
			err = vfs.WriteUserFile(filepath.Join(dir, gossipKey), file, 0o600, 0o755)
		}
		if err != nil {
			return dirs, err
		}
		dirs = append(dirs, dir)
	}
	if s.isCA() {
		err = vfs.WriteUserFile(filepath.Join(root, "cluster-ca.pem"), file, 0o644, 0o755)
	}
	return dirs, err
}

// reissue replaces a broker's certificate if the current CA has not signed it. The new certificate
// has the same hosts and lifetime.
func (s sharedSecret) reissue(dir string, now time.Time) error {
	path := filepath.Join(dir, "cluster.pem")
	old, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		return exit.Wrap(path, err)
	}
	a := &certAuthority{now: now}
	if a.pair, err = tls.X509KeyPair(s.current, s.current); err != nil {
		return exit.Wrap(s.path, err)
	}
	leaf := old.Leaf
	if leaf.CheckSignatureFrom(a.pair.Leaf) == nil {
		return nil
	}
	hosts := leaf.DNSNames
	for _, ip := range leaf.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return a.issue(path, leaf.Subject.CommonName, hosts, leaf.NotAfter.Sub(leaf.NotBefore)-clockSkewAllowance,
		x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}
