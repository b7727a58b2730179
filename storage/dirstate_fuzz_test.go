package storage

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/uuid"
)

func FuzzStartRecord(f *testing.F) {
	r := startRecord{MetaProperties{1, "c", 1, uuid.UUID{1}}, uuid.UUID{2}, "boot", map[string]uuid.UUID{"/a": {1}}, []uuid.UUID{{3}}, true, nil}
	f.Add(string(r.encode()))
	f.Fuzz(func(t *testing.T, s string) {
		for _, b := range [][]byte{[]byte(s), seal(s), seal(strings.TrimSuffix(s, "x"))} {
			if got, err := parseStartRecord(b); err == nil {
				if back, err := parseStartRecord(got.encode()); err != nil || fmt.Sprint(back) != fmt.Sprint(got) {
					t.Fatalf("%v comes back as %v: %v", got, back, err)
				}
			}
		}
	})
}

func FuzzStopRecord(f *testing.F) {
	r := stopRecord{uuid.UUID{2}, "boot", 7, map[TopicPartition]cleanLog{orders: {uuid.UUID{3}, Ends{0, 10, 9, -1, 4, 999}}}}
	f.Add(string(r.encode()))
	f.Fuzz(func(t *testing.T, s string) {
		for _, b := range [][]byte{[]byte(s), seal(s)} {
			if got, err := parseStopRecord(b); err == nil {
				if back, err := parseStopRecord(got.encode()); err != nil || fmt.Sprint(back) != fmt.Sprint(got) {
					t.Fatalf("%v comes back as %v: %v", got, back, err)
				}
			}
		}
	})
}

func FuzzManifest(f *testing.F) {
	text, _ := unseal(manifest{logs: []manifestEntry{{orders, uuid.UUID{1}, logTrust{tracked: true}}}}.encode())
	f.Add(text)
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parseManifest(seal(text))
		if err != nil {
			return
		}
		if again, err := parseManifest(m.encode()); err != nil || again.runs != m.runs || !slices.Equal(again.logs, m.logs) {
			t.Errorf("%+v becomes %+v, %v", m, again, err)
		}
	})
}
