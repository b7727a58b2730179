package firstusers

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func user(t testing.TB, name, password string) User {
	u, err := NewUser(name, password)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestFileIsPrivateAndMerged(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	first, second := user(t, "ann", "first-secret"), user(t, "ann", "second-secret")
	first.Admin, second.Credentials = true, second.Credentials[1:]
	for _, u := range []User{first, user(t, "bob", "x"), second} {
		if err := Add(dir, u); err != nil {
			t.Fatal(err)
		}
	}
	users, err := Read(dir)
	if err != nil || len(users) != 2 {
		t.Fatal(users, err)
	}
	if c := users[0].Credentials; !users[0].Admin || len(c) != 2 || !c[0].Matches("first-secret") || !c[1].Matches("second-secret") {
		t.Errorf("merged into %+v", users[0])
	}
	path := filepath.Join(dir, FileName)
	text, _ := os.ReadFile(path)
	if info, _ := os.Stat(path); info.Mode().Perm() != 0o600 || strings.Contains(string(text), "-secret") {
		t.Errorf("mode %v, contents %s", info.Mode(), text)
	}
	if err := os.WriteFile(path, text[:50], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("a damaged file: %v", err)
	}
}

func FuzzParse(f *testing.F) {
	text, _ := json.Marshal([]User{user(f, "ann", "x")})
	f.Add(text)
	f.Fuzz(func(t *testing.T, text []byte) {
		users, err := parse(text)
		if err != nil {
			return
		}
		text, _ = json.Marshal(users)
		if again, err := parse(text); err != nil || !reflect.DeepEqual(users, again) {
			t.Errorf("%+v reads back as %+v, %v", users, again, err)
		}
	})
}
