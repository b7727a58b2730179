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
	hostsFile     = "hosts" // the first name of each host, for the loops of a shell
	settingsFile  = "server.properties"
	storeKey      = "store.key"
	adminUser     = "admin"
	adminPassword = "admin.pw"
)

// isReservedName reports whether the directory of a set-up, or that of a host, has a use for a name.
func isReservedName(name string) bool {
	return slices.Contains([]string{
		inventoryFile, hostsFile, settingsFile, storeKey, adminPassword, gossipKey, clusterCAKey, firstusers.FileName,
		"ca.key", "ca.pem", "cluster-ca.pem", "cluster.pem", "listener.pem", "clients",
	}, name)
}

// exists counts a file that cannot be examined as present, so that reading it reports why.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// checkSecrets fails if a secret is damaged, or is missing although brokers may have it.
func (u *setup) checkSecrets() (err error) {
	for _, name := range []string{"ca.key", clusterCAKey, gossipKey, storeKey} {
		needed := u.origin == knownCluster || u.origin == adoptedCluster && name != storeKey // adopt decides on that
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

// checkKey checks the gossip key or the store key, which have the same form. It leaves other keys
// to checkAuthorities.
func (u *setup) checkKey(name string) error {
	if name != gossipKey && name != storeKey {
		return nil
	}
	text, err := u.s.ReadText(u.path(name))
	if err == nil {
		_, err = objstore.ParseKeys(string(text))
	}
	return exit.Wrap(u.path(name), err)
}

// write keeps an order after which any failure can be followed by the same command. An inventory
// without hosts tells a new cluster's authorities from adopted ones. The hosts are listed when all
// secrets exist, and before any of them is in a host's directory.
func (u *setup) write() error {
	u.s.Owners.Add(u.dir)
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
	text, _ := json.MarshalIndent(v, "", "  ") // it has only texts and numbers
	if err := vfs.WriteUserFile(u.path(inventoryFile), append(text, '\n'), 0o644, 0o700); err != nil {
		return err
	}
	var names []byte
	for _, h := range v.members() {
		names = append(names, h.name()+"\n"...)
	}
	return vfs.WriteUserFile(u.path(hostsFile), names, 0o644, 0o700)
}

// writeAdmin writes the password and its hashes. They have no time of request, so a broker that
// joins later does not bring back an admin who was deleted.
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
