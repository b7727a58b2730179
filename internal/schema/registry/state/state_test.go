package state

import (
	"encoding/json"
	"fmt"
	"reflect"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

func version(subject string, n, id int32) Record {
	text := fmt.Sprintf(`{"type":"record","name":"R","doc":"%d","fields":[]}`, id)
	return Version{Subject: subject, Version: n, ID: id, Text: text}.record("")
}

func TestParseCacheIsBoundedAndDropsReplacedVersions(t *testing.T) {
	s := New(10 * schema.Source{}.EstimateParsedSize())
	for i := range int32(50) {
		s.Apply(version("s", i+1, i+1))
		first, _, err := s.Parse("s", i+1)
		if again, _, _ := s.Parse("s", i+1); err != nil || again != first {
			t.Fatalf("version %d was parsed twice: %v", i+1, err)
		}
	}
	kept := filter(s.versions("s", true), func(e *entry) bool { _, ok := s.cache.Get(e); return ok })
	if len(kept) > 10 || len(kept) < 2 {
		t.Errorf("%d schemas are cached", len(kept))
	}
	s.Apply(Version{Subject: "s", Version: 50, ID: 51, Text: `"int"`}.record(""))
	if p, _, err := s.Parse("s", 50); err != nil || p.Text(schema.TextFormStored) != `"int"` {
		t.Errorf("a replaced version is still cached: %v", err)
	}
}

func TestFindByFrameFollowsAliasesAndDoesNotAllocate(t *testing.T) {
	s, alias := New(0), "s"
	s.Apply(version("s", 1, 7), version("s", 2, 8), version("other", 1, 9),
		subjectRecord(keyDeleteSubject, subjectValue{Subject: "s", Version: 1}, ""),
		subjectRecord(keyConfig, subjectValue{Subject: "t-value", Alias: &alias}, ""))
	for _, c := range []struct {
		frame   schema.Frame
		version int32
		deleted bool
	}{
		{schema.Frame{ID: 7}, 1, true},
		{schema.Frame{ID: 8}, 2, false},
		{schema.Frame{ID: 9}, 0, false},
		{schema.Frame{ByGUID: true, GUID: s.versions("s", true)[1].guid}, 2, false},
	} {
		allocations := testing.AllocsPerRun(1, func() {
			if subject, version, deleted := s.FindByFrame("t-value", c.frame); subject != "s" || version != c.version ||
				deleted != c.deleted {
				t.Errorf("id %d is version %d of %s, deleted: %t", c.frame.ID, version, subject, deleted)
			}
		})
		if allocations > 0 {
			t.Errorf("%v allocations", allocations)
		}
	}
}

// An id moves from one version to the next, as when a deleted schema is registered again.
func TestIDStaysVisibleWhileItMovesBetweenVersions(t *testing.T) {
	s := New(schema.MaxCacheBytes)
	s.Apply(version("s", 1, 1))
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := range int32(500) {
			s.Apply(Record{Key: version("s", n+1, 1).Key}, version("s", n+2, 1))
		}
	})
	for range 500 {
		v, err := UserView{State: s}.SchemaByID(1, "s")
		if err == nil {
			_, err = s.FormatSchema(v, schema.TextFormResolved)
		}
		if err != nil {
			t.Error(err)
			break
		}
	}
	wg.Wait()
}

func FuzzReadSchemaValueMatchesEncodingJSON(f *testing.F) {
	for _, text := range []string{"", "a\"\\\né", "\t\u2028", `\`} {
		metadata := &Metadata{Properties: map[string]string{"a": "", "schema": text}}
		f.Add(Version{ID: 1, Text: text}.record("").Value)
		f.Add(Version{ID: 1, Text: text, Metadata: metadata}.record("").Value)
	}
	f.Add([]byte(`{,"schema":"","deleted":false}`))
	f.Add([]byte(`{"deleted":true,"schema":"\","deleted":false}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		var want schemaValue
		wantErr := json.Unmarshal(value, &want)
		if got, err := readSchemaValue(value); (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v, %v", got, err, want, wantErr)
		}
	})
}

func FuzzReadKeyMatchesEncodingJSON(f *testing.F) {
	for _, subject := range []string{"s", "", "a\"\\\né\t😀", `","version":2`} {
		f.Add(key{Type: keySchema, Subject: subject, Version: 1}.bytes())
	}
	for _, version := range []string{"01", "+1", "-1", "2147483648", `1,"version":2`} {
		f.Add([]byte(`{"keytype":"SCHEMA","subject":"s","version":` + version + `,"magic":1}`))
	}
	f.Add([]byte(`s","version":1`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var want key
		wantErr := json.Unmarshal(b, &want)
		if got, err := readKey(b); (err == nil) != (wantErr == nil) || got != want {
			t.Errorf("got %+v, %v; want %+v, %v", got, err, want, wantErr)
		}
	})
}

func BenchmarkLoad10000(b *testing.B) {
	var records []Record
	for i := range int32(10_000) {
		v := Version{Subject: fmt.Sprint("subject-", i/10), Version: i%10 + 1, ID: i + 1}
		for f := range 20 {
			v.Text += fmt.Sprintf(`{"name":"field%d_%d","type":"string"},`, i, f)
		}
		records = append(records, v.record(""))
	}
	for b.Loop() {
		New(0).Apply(records...)
	}
}
