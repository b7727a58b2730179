package batch

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"testing"
)

// recordingCheck is a RecordCheck that saves the records that it sees, and returns its error for
// the value "bad".
type recordingCheck struct {
	seen []Record
	bad  error
	// prefixes makes it need only the prefixes of values.
	prefixes bool
}

func (w *recordingCheck) Bytes() int { return 0 }

func (w *recordingCheck) Needs() (key, value RequiredContent) {
	if w.prefixes {
		return RequiresNoContent, RequiresContentPrefix
	}
	return RequiresFullContent, RequiresFullContent
}

func (w *recordingCheck) Check(key, value []byte, headers []Header) error {
	if len(headers) == 0 {
		headers = nil
	}
	w.seen = append(w.seen, (&Record{Key: key, Value: value, Headers: headers}).Clone())
	if string(value) == "bad" {
		return w.bad
	}
	return nil
}

func checkedBatch(t testing.TB, c Codec, records []Record) Batch {
	w := NewBuilder(BuilderOptions{Codec: c})
	for _, r := range records {
		if err := w.Append(r); err != nil {
			t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestRecordCheckSeesEachRecordWhole(t *testing.T) {
	records := []Record{
		{Value: []byte("v")},
		{Key: []byte{}, Value: []byte{}},
		{Key: []byte("tombstone")},
		{Value: []byte("h"), Headers: []Header{{[]byte("a"), nil}, {[]byte("b"), []byte("c")}}},
		{Key: []byte("spans chunks"), Value: bytes.Repeat([]byte("x"), 300<<10)},
		{Value: []byte("bad")},
	}
	for _, c := range allCodecs {
		r, w := permissiveRules(), &recordingCheck{}
		r.Check, r.HeaderOnly = w, true
		b := checkedBatch(t, c, records)
		if _, err := ValidateProduced(slices.Clone(b), r); err != nil || !reflect.DeepEqual(w.seen, records) {
			t.Errorf("%s: %v, and the check saw %d records", c, err, len(w.seen))
		}
		w.bad = errors.New("no")
		_, err := ValidateProduced(slices.Clone(b), r)
		if invalid, ok := errors.AsType[*InvalidError](err); !ok || !slices.Equal(invalid.Records, []RecordError{{5, "no"}}) {
			t.Errorf("%s: a refusal gives %v", c, err)
		}
		w.bad = ErrValidationUnavailable
		again := slices.Clone(b)
		if _, err := ValidateProduced(again, r); err != ErrValidationUnavailable || !bytes.Equal(again, b) {
			t.Errorf("%s: no verdict gives %v, or changes the batch", c, err)
		}
	}
}

func TestRecordCheckIsSkippedOnlyForRepeatedPrefixes(t *testing.T) {
	header := []Header{{[]byte("h"), nil}}
	records := []Record{
		{Value: []byte("12345")},
		{Key: []byte("spared"), Value: []byte("12345+")},
		{Value: []byte("1234+")},
		{Value: []byte("1234+"), Headers: header},
		{Value: []byte("other"), Headers: header},
		{Value: []byte("other")},
		{},
		{Value: []byte("bad")},
		{Value: []byte("bad")},
	}
	r, w := permissiveRules(), &recordingCheck{prefixes: true, bad: errors.New("no")}
	r.Check = w
	_, err := ValidateProduced(checkedBatch(t, None, records), r)
	if err == nil || len(w.seen) != len(records)-1 || w.seen[1].Key != nil {
		t.Errorf("%v, and the check saw %v", err, w.seen)
	}
}

func TestRecordCheckSeesEachNewPrefixOfAKey(t *testing.T) {
	var records []Record
	for _, key := range [][]byte{[]byte("12345"), []byte("12345+"), []byte("1234+"), nil, nil, {}, []byte("1"), nil} {
		records = append(records, Record{Key: key, Value: []byte("the same value")})
	}
	r, w := permissiveRules(), &keyPrefixCheck{}
	r.Check = w
	_, err := ValidateProduced(checkedBatch(t, None, records), r)
	if want := []Record{records[0], records[2], records[3], records[5], records[7]}; !reflect.DeepEqual(w.seen, want) {
		t.Errorf("%v, and the check saw %v", err, w.seen)
	}
}

type keyPrefixCheck struct{ recordingCheck }

func (*keyPrefixCheck) Needs() (key, value RequiredContent) {
	return RequiresContentPrefix, RequiresNoContent
}

func BenchmarkAdmitWithRecordCheck(b *testing.B) {
	set := checkedBatch(b, None, slices.Repeat([]Record{{Value: make([]byte, 100)}}, 600))
	for name, check := range map[string]RecordCheck{"none": nil, "prefixes": &recordingCheck{prefixes: true}} {
		b.Run(name, func(b *testing.B) {
			r := permissiveRules()
			for r.Check = check; b.Loop(); {
				if _, err := ValidateProduced(set, r); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestRecordCheckGetsNoRecordAboveMemoryEstimate(t *testing.T) {
	b, r := checkedBatch(t, LZ4, []Record{{Value: make([]byte, checkedRecordBytes+1<<20)}}), permissiveRules()
	r.Check = &recordingCheck{}
	if _, err := ValidateProduced(b, r); !errors.As(err, new(*TooLargeError)) || ValidationMemory(b, r) < checkedRecordBytes {
		t.Errorf("%v, with a claim of %d bytes", err, ValidationMemory(b, r))
	}
}

// A RecordCheck that rejects nothing does not change the result of validation.
func FuzzRecordCheck(f *testing.F) {
	f.Add(checkedBatch(f, None, []Record{{Key: []byte("k"), Value: []byte("v")}, {}}).Payload(), uint8(2))
	f.Add(checkedBatch(f, None, []Record{{Headers: []Header{{[]byte("a"), nil}}}}).Payload(), uint8(1))
	f.Fuzz(func(t *testing.T, payload []byte, count uint8) {
		outcome := func(check RecordCheck) (bool, int64) {
			r := permissiveRules()
			r.Check = check
			c, s := newChecker(make(Batch, HeaderSize), r), stream{buf: payload}
			ok := c.checkRecords(&s, int32(count)) == nil && c.rejectedRecordsError() == nil && len(s.buf) == 0
			return ok, c.maxTimestamp
		}
		plain, newest := outcome(nil)
		checked, got := outcome(&recordingCheck{prefixes: true})
		if len(payload) < 2*maxCheckedHeaders && (checked != plain || plain && got != newest) {
			t.Errorf("admitted without a check: %v, with one: %v", plain, checked)
		}
	})
}
