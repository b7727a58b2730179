package quorum

import (
	"encoding/binary"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// An entry of the Raft log holds a batch of proposals, which may come from several nodes. It has
// one header for each proposal:
//
//	0 u8 · version u8 · count uvarint · count × (proposer u64 · first uvarint · term uvarint · commands uvarint) · commands
//
// The commands of all proposals are concatenated in the encoding of package metadata. An entry that
// does not begin with 0 holds only commands. Single-broker releases wrote such entries.
const (
	entryMark            = 0
	entryVersion         = 1
	maxProposalsPerEntry = maxBatchCommands
)

// proposalHeader describes one Proposal within an entry. All nodes skip the proposal unless the
// entry has the term in this header. The proposer therefore knows the outcome once an entry of a
// newer term is applied.
type proposalHeader struct {
	proposer uint64
	first    uint64
	term     uint64
	commands int // 0: a barrier
}

func appendEntry(b []byte, headers []proposalHeader, commands ...[]byte) []byte {
	b = append(b, entryMark, entryVersion)
	b = binary.AppendUvarint(b, uint64(len(headers)))
	for _, r := range headers {
		b = binary.BigEndian.AppendUint64(b, r.proposer)
		b = binary.AppendUvarint(b, r.first)
		b = binary.AppendUvarint(b, r.term)
		b = binary.AppendUvarint(b, uint64(r.commands))
	}
	for _, c := range commands {
		b = append(b, c...)
	}
	return b
}

// decodeEntry decodes an entry of the Raft log. headers is empty if a single-broker release wrote
// the entry. Errors: *metadata.CorruptError.
func decodeEntry(b []byte) (headers []proposalHeader, cs []metadata.Command, err error) {
	total := 0
	if len(b) > 0 && b[0] == entryMark {
		if headers, b, err = decodeProposalHeaders(b); err != nil {
			return nil, nil, err
		}
		for _, r := range headers {
			total += r.commands
		}
	}
	if cs, err = metadata.DecodeCommands(b); err != nil {
		return nil, nil, err
	}
	if len(headers) > 0 && len(cs) != total {
		return nil, nil, &metadata.CorruptError{Reason: fmt.Sprintf("entry has %d commands, but its headers declare %d",
			len(cs), total)}
	}
	return headers, cs, nil
}

func decodeProposalHeaders(b []byte) ([]proposalHeader, []byte, error) {
	d := entryDecoder{b: b}
	d.byte() // skip the leading 0
	if v := d.byte(); v != entryVersion && !d.bad {
		return nil, nil, &metadata.CorruptError{Reason: fmt.Sprintf("entry has unsupported version %d", v)}
	}
	n := d.uvarint()
	if n > maxProposalsPerEntry {
		d.bad = true
	}
	var headers []proposalHeader
	for i := uint64(0); i < n && !d.bad; i++ {
		r := proposalHeader{proposer: d.uint64(), first: d.uvarint(), term: d.uvarint()}
		commands := d.uvarint()
		if commands > uint64(len(d.b)) { // a command has at least one byte
			d.bad = true
		}
		r.commands = int(commands)
		headers = append(headers, r)
	}
	if d.bad {
		return nil, nil, &metadata.CorruptError{Reason: "entry has an invalid header"}
	}
	return headers, d.b, nil
}

// entryDecoder reads the fields of an entry and keeps the first error.
type entryDecoder struct {
	b   []byte
	bad bool
}

func (d *entryDecoder) take(n int) []byte {
	if d.bad || len(d.b) < n {
		d.bad = true
		return make([]byte, n)
	}
	out := d.b[:n]
	d.b = d.b[n:]
	return out
}

func (d *entryDecoder) byte() byte     { return d.take(1)[0] }
func (d *entryDecoder) uint64() uint64 { return binary.BigEndian.Uint64(d.take(8)) }

func (d *entryDecoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.bad = true
		return 0
	}
	d.take(n)
	return v
}
