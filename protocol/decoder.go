package protocol

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// maxBodyBytes is the largest body of a request that carries no records, unless its API sets
	// another limit. A Metadata request for 100,000 topics has 3 MiB.
	maxBodyBytes = 4 << 20
	// bigBodyBytes is the size from which the server decodes only one body at a time. Arrays of
	// two-byte elements become slices of structs and maps of tags, at worst some 100 times as
	// large.
	bigBodyBytes = 64 << 10
	// lightBodyBytes is the size up to which the entries of a body are not counted.
	lightBodyBytes = 1 << 10
	// decodedFactor is how much larger than its body an ordinary request is once it is decoded.
	decodedFactor = 4
	// maxEntries is how many topics, and how many partitions, a Produce or Fetch request may name.
	maxEntries = 1 << 17
	// maxPooledEntries is how many topics or partitions a pooled request keeps allocated for reuse.
	// The server handles only one request at a time that names more than that.
	maxPooledEntries = 4096
)

// bodyDecoder is a request type with a hand-written decoder.
type bodyDecoder interface {
	decodeBody(version int16, body []byte, names *interner) error
	// decodeUpTo is decodeBody with a limit: it returns errManyEntries if the request has more than
	// the given number of topics or partitions.
	decodeUpTo(entries int, version int16, body []byte, names *interner) error
}

// decode reads the body into req. kmsg decodes from a copy, so the frame is released.
func (c *Call) decode(req kmsg.Request) error {
	if limit := cmp.Or(c.api.MaxBodyBytes, maxBodyBytes); len(c.body) > limit {
		return fmt.Errorf("%w: the body of %d bytes is too large", ErrMalformed, len(c.body))
	}
	entries, err := c.countListEntries()
	if err != nil {
		return err
	}
	if len(c.body) > bigBodyBytes || entries > maxPooledEntries {
		if err := c.conn.acquireBigBodySlot(c); err != nil {
			return err
		}
	}
	body := append([]byte(nil), c.body...)
	c.ReleaseBody()
	c.ChargeMemory(max(decodedFactor*len(body), entryBytes*entries))
	req.SetVersion(c.version)
	if err := recoverPanic(func() error { return req.ReadFrom(body) }); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return nil
}

// countListEntries counts the list entries in a client's request, unless the request is too small
// to matter.
func (c *Call) countListEntries() (int, error) {
	if len(c.body) <= lightBodyBytes || c.api.shapes == nil || c.conn.srv.opts.Internal {
		return 0, nil
	}
	return countWeightedEntries(c.api.shapes[c.version], c.version >= c.api.flexible, c.body)
}

// decodeProduceOrFetch decodes a Produce or Fetch request. A client's request with very many
// entries must first get the server's one slot for big bodies and is then decoded again, because
// entries of a few bytes become results of a few hundred. A follower never waits for the slot.
func (c *Call) decodeProduceOrFetch(req bodyDecoder) error {
	if !c.conn.srv.opts.Internal {
		err := recoverPanic(func() error { return req.decodeUpTo(maxPooledEntries, c.version, c.body, &c.conn.names) })
		if !errors.Is(err, errManyEntries) {
			return err
		}
		if err := c.conn.acquireBigBodySlot(c); err != nil {
			return err
		}
	}
	return recoverPanic(func() error { return req.decodeBody(c.version, c.body, &c.conn.names) })
}

// recoverPanic turns a panic of a decoder into an error: what a peer sends must not stop the
// broker. It is the only place that recovers.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: decoder panicked: %v\n%s", ErrMalformed, r, debug.Stack())
		}
	}()
	return f()
}

// decoder reads primitives and latches the first error: from then on everything is zero and empty. Lengths are checked
// against what is left.
type decoder struct {
	b   []byte
	bad bool

	entries int  // the most entries that a list may have in total; see checkEntryLimit
	many    bool // a list exceeded that limit
}

// errManyEntries reports a list with more entries than the decoder was allowed.
var errManyEntries = fmt.Errorf("%w: too many topics, partitions or other entries", ErrMalformed)

// checkEntryLimit checks that a list may grow by the given number of entries, and returns that
// number. Beyond d.entries in total, it fails the decoder.
func (d *decoder) checkEntryLimit(have, more int) int {
	if have+more > d.entries {
		d.many = true
		d.fail()
		return 0
	}
	return more
}

func (d *decoder) err() error {
	if d.many {
		return errManyEntries
	}
	if d.bad {
		return ErrMalformed
	}
	return nil
}

func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.b) {
		d.fail()
		return nil
	}
	p := d.b[:n:n]
	d.b = d.b[n:]
	return p
}

func (d *decoder) fail() { d.bad, d.b = true, nil }

func (d *decoder) int8() int8 {
	if p := d.take(1); p != nil {
		return int8(p[0])
	}
	return 0
}

func (d *decoder) int16() int16 {
	if p := d.take(2); p != nil {
		return int16(binary.BigEndian.Uint16(p))
	}
	return 0
}

func (d *decoder) int32() int32 {
	if p := d.take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

func (d *decoder) int64() int64 {
	if p := d.take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

func (d *decoder) uuid() (u uuid.UUID) {
	copy(u[:], d.take(len(u)))
	return u
}

func (d *decoder) uvarint() uint32 {
	if len(d.b) > 0 && d.b[0] < 0x80 {
		v := d.b[0]
		d.b = d.b[1:]
		return uint32(v)
	}
	v, n := binary.Uvarint(d.b)
	if n <= 0 || n > binary.MaxVarintLen32 || v > 1<<32-1 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return uint32(v)
}

// compactLen reads a compact length; -1 is null.
func (d *decoder) compactLen() int { return int(d.uvarint()) - 1 }

// nullableString reads a non-compact string; nil is null.
func (d *decoder) nullableString() []byte {
	n := d.int16()
	if n == -1 || d.bad {
		return nil
	}
	return notNil(d.take(int(n)))
}

// string reads a compact or non-compact string; nil is null.
func (d *decoder) string(flexible bool) []byte {
	if !flexible {
		return d.nullableString()
	}
	n := d.compactLen()
	if n == -1 || d.bad {
		return nil
	}
	return notNil(d.take(n))
}

// bytes reads a compact or non-compact byte field; nil is null.
func (d *decoder) bytes(flexible bool) []byte {
	n := 0
	if flexible {
		n = d.compactLen()
	} else {
		n = int(d.int32())
	}
	if n == -1 || d.bad {
		return nil
	}
	return notNil(d.take(n))
}

// notNil turns a nil slice into an empty one, so that an empty field is not taken for null.
func notNil(p []byte) []byte {
	if p == nil {
		return []byte{}
	}
	return p
}

// name reads a string that must not be null.
func (d *decoder) name(flexible bool, names *interner) string {
	b := d.string(flexible)
	if b == nil {
		d.fail()
	}
	return names.intern(b)
}

// arrayLen reads the length of an array whose elements have at least elementBytes. None of the
// arrays may be null.
func (d *decoder) arrayLen(flexible bool, elementBytes int) int {
	n := 0
	if flexible {
		n = d.compactLen()
	} else {
		n = int(d.int32())
	}
	if n < 0 || n > maxEntries || n*elementBytes > len(d.b) {
		d.fail()
	}
	if d.bad {
		return 0
	}
	return n
}

// tags calls f with each tagged field (KIP-482).
func (d *decoder) tags(f func(tag uint32, field decoder)) {
	for n := d.uvarint(); n > 0 && !d.bad; n-- {
		tag := d.uvarint()
		field := decoder{b: d.take(int(d.uvarint()))}
		if f == nil || d.bad {
			continue
		}
		f(tag, field)
	}
}

func (d *decoder) skipTags() { d.tags(nil) }
