package schema

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParseAndEncodeFrame(t *testing.T) {
	const id, guid = "\x00\x00\x00\x01\x02", "\x010123456789abcdef"
	for _, c := range []struct {
		name, header, data string
		typ                Type
		want               string
	}{
		{"prefix", "", id + "x", Avro, `258 [] "x"`},
		{"empty payload", "", id, JSON, `258 [] ""`},
		{"first message", "", id + "\x00x", Protobuf, `258 [0] "x"`},
		{"nested message", "", id + "\x04\x02\x00x", Protobuf, `258 [1 0] "x"`},
		{"the header wins", "\x00\x00\x00\x00\x07", id + "x", Avro, `7 [] "\x00\x00\x00\x01\x02x"`},
		{"GUID", guid, "x", Avro, `30313233-3435-3637-3839-616263646566 [] "x"`},
		{"path in the header", guid + "\x02\x06", "x", Protobuf, `30313233-3435-3637-3839-616263646566 [3] "x"`},
		{"plain text", "", "hello", Avro, ErrNoSchemaID.Error()},
		{"short", "", id[:4], Avro, ErrNoSchemaID.Error()},
		{"short header", guid[:16], id, Avro, "neither an id nor a GUID"},
		{"no path", id, "", Protobuf, "Protobuf message indexes are missing"},
		{"huge count", id + "\xfe\xff\xff\xff\x7f", "", Protobuf, "Protobuf message indexes are missing"},
		{"negative index", id + "\x02\x01", "", Protobuf, "index 0"},
		{"short path", id + "\x04\x02", "", Protobuf, "index 1"},
	} {
		f, err := ParseFrame([]byte(c.header), []byte(c.data))
		var p Payload
		if err == nil {
			p, err = f.Payload(c.typ)
		}
		got := fmt.Sprintf("%d %v %q", f.ID, p.MessagePath, p.Bytes)
		switch {
		case err != nil:
			got = err.Error()
		case f.ByGUID:
			got = fmt.Sprintf("%s %v %q", FormatGUID(f.GUID), p.MessagePath, p.Bytes)
		case c.header == "" && string(EncodeFrame(f.ID, p)) != c.data:
			t.Errorf("%s: joined as %q", c.name, EncodeFrame(f.ID, p))
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func FuzzFrame(f *testing.F) {
	f.Add([]byte{}, []byte("\x00\x00\x00\x00\x01\x04\x02\x00x"))
	f.Add([]byte("\x010123456789abcdef\x00"), []byte("x"))
	f.Fuzz(func(t *testing.T, header, data []byte) {
		frame, err := ParseFrame(header, data)
		p, err2 := frame.Payload(Protobuf)
		if err != nil || err2 != nil || p.MessagePath[0] < 0 {
			return
		}
		again, err := ParseFrame(nil, EncodeFrame(frame.ID, p))
		q, err2 := again.Payload(Protobuf)
		if err != nil || err2 != nil || again.ID != frame.ID || !slices.Equal(p.MessagePath, q.MessagePath) ||
			!bytes.Equal(p.Bytes, q.Bytes) {
			t.Fatalf("%v came back as %v: %v, %v", p, q, err, err2)
		}
	})
}

func TestResolveReferences(t *testing.T) {
	ref := func(name string, version int32) Reference { return Reference{name, name, version} }
	uses := map[string][]Reference{
		"left": {ref("base", 1)}, "right": {ref("base", 1), ref("right", 1)}, "broken": {ref("gone", 3)},
	}
	gone := errors.New("no such version")
	lookup := func(r Reference) (string, []Reference, error) {
		if r.Subject == "gone" {
			return "", nil, gone
		}
		return fmt.Sprint(r.Subject, r.Version), uses[r.Subject], nil
	}
	got, err := ResolveReferences([]Reference{ref("left", 1), ref("right", 1), ref("base", 2)}, lookup)
	if diff := cmp.Diff([]Import{{"base", "base2"}, {"left", "left1"}, {"right", "right1"}}, got); diff != "" {
		t.Error(diff, err)
	}
	if _, err := ResolveReferences([]Reference{ref("broken", 1)}, lookup); !errors.Is(err, gone) ||
		!strings.Contains(err.Error(), `subject "gone", version 3`) {
		t.Errorf("a missing version: %v", err)
	}
	if _, err := ResolveReferences([]Reference{ref("base", 1), ref("base", 2)}, lookup); err == nil {
		t.Error("one name stands for two versions")
	}
	for text, want := range map[string]string{"": "1000 references", strings.Repeat("x", MaxBytes): "bytes in total"} {
		_, err := ResolveReferences([]Reference{ref("a", 1)}, func(r Reference) (string, []Reference, error) {
			return text, []Reference{ref(r.Name+"a", 1)}, nil
		})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("an endless chain: %v, want %q", err, want)
		}
	}
}
