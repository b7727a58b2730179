package clustercmd

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	inventoryFile = "setup.json"
	hostsFile     = "hosts" // each host's first name, for shell loops
	settingsFile  = "server.properties"
	storeKey      = "store.key"
	adminUser     = "admin"
	adminPassword = "admin.pw"
)

// isReservedName reports whether setup itself uses a file name, in its top-level directory or in a
// host's directory.
func isReservedName(name string) bool {
	return slices.Contains([]string{
		inventoryFile, hostsFile, settingsFile, storeKey, adminPassword, gossipKey, clusterCAKey, firstusers.FileName,
		"ca.key", "ca.pem", "cluster-ca.pem", "cluster.pem", "listener.pem", "clients",
	}, name)
}

// exists reports whether a file exists. A file that cannot be examined counts as existing, so that
// reading it reports the error.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// checkSecrets returns an error if a secret is corrupt, or is missing although brokers may already
// be using it.
func (u *setup) checkSecrets() (err error) {
	for _, name := range []string{"ca.key", clusterCAKey, gossipKey, storeKey} {
		needed := u.origin == knownCluster || u.origin == adoptedCluster && name != storeKey // adopt checks the store key
		if exists(u.path(name)) {
			err = cmp.Or(err, u.checkKey(name))
		} else if needed {
			return preconditionError(u.path(name)+" is missing, and the existing brokers would not work with a new key",
				"restore the file; see docs/cluster.md#if-files-are-lost")
		}
	}
	if err = cmp.Or(err, checkAuthorities(u.dir, u.s.Now(), u.lifetime)); err != nil {
		return err
	}
	switch file := u.path(adminPassword); {
	case exists(file):
		if u.password, err = u.s.ReadPassword(file); err == nil && u.password == "" {
			err = exit.Usagef("%s is empty", file)
		}
	case u.origin == newCluster:
		u.password = rand.Text()
	}
	return err
}

// checkKey validates the gossip key or the object store key, which have the same format. The CA
// keys are validated by checkAuthorities.
func (u *setup) checkKey(name string) error {
	if name != gossipKey && name != storeKey {
		return nil
	}
	text, err := u.s.ReadText(u.path(name))
	if err == nil {
		_, err = objstore.ParseEncryptionKeys(string(text))
	}
	return exit.Wrap(u.path(name), err)
}

// write writes all files, in an order that allows the same command to be rerun after any failure.
// For a new cluster it first writes an inventory without hosts, so that a rerun does not mistake
// the new CAs for adopted ones. The hosts are added to the inventory once all secrets exist, and
// before any secret is copied to a host's directory.
func (u *setup) write() error {
	u.s.Owners.TrackDirs(u.dir)
	if u.origin == newCluster {
		if err := u.writeInventory(inventory{Profile: u.Profile}); err != nil {
			return err
		}
	}
	is, err := openIssuer(u.dir, u.s.Now())
	if err != nil {
		return err
	}
	key, err := readOrCreateFile(u.path(storeKey), newSharedKey())
	if err = cmp.Or(err, u.writeAdmin()); err != nil {
		return err
	}
	if err := u.writeInventory(u.inventory); err != nil {
		return err
	}
	for _, b := range u.brokers {
		b.files[storeKey] = key
		if err := u.writeHost(b, is); err != nil {
			return err
		}
	}
	for _, h := range u.Hosts {
		if h.Removed {
			err = cmp.Or(err, os.RemoveAll(u.path(h.name())))
		}
	}
	if err != nil || u.profiles == nil {
		return err
	}
	return exit.Wrap("write "+u.profiles.Path, u.profiles.Write())
}

func (u *setup) writeInventory(v inventory) error {
	text, _ := json.MarshalIndent(v, "", "  ") // only strings and numbers, so it cannot fail
	if err := vfs.WriteUserFile(u.path(inventoryFile), append(text, '\n'), 0o644, 0o700); err != nil {
		return err
	}
	var names []byte
	for _, h := range v.members() {
		names = append(names, h.name()+"\n"...)
	}
	return vfs.WriteUserFile(u.path(hostsFile), names, 0o644, 0o700)
}

// writeAdmin writes the admin password and its hashes. The user entry has no request timestamp, so
// a broker that joins later does not recreate an admin who was deleted.
func (u *setup) writeAdmin() error {
	if u.password == "" {
		return nil
	}
	if _, err := readOrCreateFile(u.path(adminPassword), []byte(u.password+"\n")); err != nil {
		return err
	}
	have, err := firstusers.Read(u.dir)
	if err != nil || len(have) > 0 && have[0].Credentials[0].Matches(u.password) {
		return err
	}
	user, err := firstusers.NewUser(adminUser, u.password)
	if err != nil {
		return err
	}
	user.Admin = true
	return firstusers.Add(u.dir, user)
}

func (u *setup) writeHost(b *hostPlan, is issuer) (err error) {
	if users := u.path(firstusers.FileName); exists(users) {
		if b.files[firstusers.FileName], err = os.ReadFile(users); err != nil {
			return err
		}
	}
	b.files["cluster-ca.pem"], b.files[gossipKey] = is.trusted, is.gossipKeys
	for name, data := range b.files {
		if err := vfs.WriteUserFile(filepath.Join(b.dir, name), data, 0o600, 0o700); err != nil {
			return err
		}
	}
	return is.writeBroker(b.dir, installDir, b.Names, u.lifetime)
}
