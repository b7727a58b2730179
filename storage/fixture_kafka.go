package storage

import (
	"archive/tar"
	"compress/gzip"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
)

// KafkaDir is a log directory that Apache Kafka 4.4 wrote and closed, unpacked to dir.
func KafkaDir(t testing.TB, fsys vfs.FS, dir string) {
	t.Helper()
	const archive = "testdata/kafka-4.4-logdir.tgz"
	f, err := os.Open(archive)
	if errors.Is(err, fs.ErrNotExist) { // the test is in a package below storage
		f, err = os.Open("../" + archive)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		name := path.Join(dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			err = fsys.MkdirAll(name, 0o755)
		} else {
			var b []byte
			if b, err = io.ReadAll(r); err == nil {
				err = errors.Join(fsys.MkdirAll(path.Dir(name), 0o755), writeFile(fsys, name, b), fsys.SyncDir(path.Dir(name)))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func writeFile(fsys vfs.FS, name string, b []byte) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	return errors.Join(err, f.Sync(), f.Close())
}

func Unhex(s string) []byte {
	p, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		panic(err)
	}
	return p
}

func ParseUUID(t testing.TB, s string) uuid.UUID {
	t.Helper()
	id, err := uuid.Parse(s)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

const KafkaCluster = "MkU3OEVBNTcwNTJENDM2Qg"
