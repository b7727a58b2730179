// Package firstusers reads and writes the file that creates the first users, before any client can
// authenticate. The file is in the data directory and holds only salted hashes. At startup, a
// broker creates the users that do not exist yet and removes the file.
package firstusers

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/vfs"
)

// FileName is the file's name in the data directory.
const FileName = "first-users"

// User is one entry of the file.
type User struct {
	Name        string             `json:"name"`
	Credentials []scram.Credential `json:"credentials"`
	Admin       bool               `json:"admin,omitempty"` // the user gets ACLs that allow everything
	// RequestedMillis is when an operator asked for this user, in Unix milliseconds. A user who was
	// deleted after that time is not created again. With 0, a deleted user is never created again.
	RequestedMillis int64 `json:"requested_ms,omitempty"`
}

// NewUser derives a credential for each mechanism from one password.
func NewUser(name, password string) (User, error) {
	if password == "" {
		return User{}, fmt.Errorf("the password of user %q is empty", name)
	}
	u := User{Name: name}
	for _, m := range scram.Mechanisms {
		c, err := scram.NewCredential(m, password, scram.MinIterations, rand.Reader)
		if err != nil {
			return User{}, err
		}
		u.Credentials = append(u.Credentials, c)
	}
	return u, nil
}

func (u User) check() error {
	if u.Name == "" || len(u.Credentials) == 0 {
		return errors.New("each user must have a name and a credential")
	}
	for _, c := range u.Credentials {
		if err := c.Check(); err != nil {
			return fmt.Errorf("user %q: %w", u.Name, err)
		}
	}
	return nil
}

// Add writes users into the file in dir and creates both if necessary. A credential replaces an earlier one of the same
// user and mechanism.
func Add(dir string, users ...User) error {
	all, err := Read(dir)
	if err != nil {
		return err
	}
	for _, u := range users {
		if err := u.check(); err != nil {
			return err
		}
		all = merge(all, u)
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	return vfs.WriteUserFile(filepath.Join(dir, FileName), append(text, '\n'), 0o600, 0o755)
}

func merge(all []User, u User) []User {
	i := slices.IndexFunc(all, func(o User) bool { return o.Name == u.Name })
	if i < 0 {
		i, all = len(all), append(all, User{Name: u.Name})
	}
	into := &all[i]
	into.Admin, into.RequestedMillis = into.Admin || u.Admin, max(into.RequestedMillis, u.RequestedMillis)
	for _, c := range u.Credentials {
		others := slices.DeleteFunc(into.Credentials, func(o scram.Credential) bool { return o.Mechanism == c.Mechanism })
		into.Credentials = append(others, c)
	}
	return all
}

// Read returns the users of the file in dir, or none if there is no file.
func Read(dir string) ([]User, error) {
	path := filepath.Join(dir, FileName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	users, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; remove the file and recreate it with `kctl user create --data`", path, err)
	}
	return users, nil
}

func parse(text []byte) ([]User, error) {
	var listed, users []User
	if err := json.Unmarshal(text, &listed); err != nil {
		return nil, err
	}
	for _, u := range listed {
		if err := u.check(); err != nil {
			return nil, err
		}
		users = merge(users, u)
	}
	return users, nil
}

// Remove deletes the file durably, so that a power loss cannot bring back a user who was deleted
// afterwards.
func Remove(dir string) error {
	if err := os.Remove(filepath.Join(dir, FileName)); err != nil {
		return err
	}
	return vfs.OS().SyncDir(dir)
}
