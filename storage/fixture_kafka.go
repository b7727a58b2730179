package storage

import (
	"archive/tar"
	"compress/gzip"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
)

// kafkaDir is a log directory that Apache Kafka 4.4 wrote and closed, unpacked to dir.
func kafkaDir(t testing.TB, fsys vfs.FS, dir string) {
	t.Helper()
	f, err := os.Open("testdata/kafka-4.4-logdir.tgz")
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
				err = errors.Join(fsys.MkdirAll(path.Dir(name), 0o755), writeSynced(fsys, name, b), fsys.SyncDir(path.Dir(name)))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func unhex(s string) []byte {
	p, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		panic(err)
	}
	return p
}

func parseUUID(t testing.TB, s string) uuid.UUID {
	t.Helper()
	id, err := uuid.Parse(s)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

const kafkaCluster = "MkU3OEVBNTcwNTJENDM2Qg"
