package recordio

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/util/humanize"
)

// MaxInputRecordBytes limits the size of an input record, so that a wrong --input cannot exhaust memory.
const MaxInputRecordBytes = 1 << 30

// RandomRecordGenerator generates random records from a specification such as "size=1KiB keys=1000
// seed=1". With keys=0, the records have no key.
type RandomRecordGenerator struct {
	size, keys int64
	rng        *rand.Rand
	pool       []byte
}

func (g *RandomRecordGenerator) Next() (*kgo.Record, error) {
	at := g.rng.IntN(len(g.pool) - int(g.size))
	r := &kgo.Record{Value: g.pool[at : at+int(g.size) : at+int(g.size)], Partition: -1}
	if g.keys > 0 {
		r.Key = fmt.Appendf(nil, "key-%d", g.rng.Int64N(g.keys))
	}
	return r, nil
}

func NewRandomRecordGenerator(text string) (*RandomRecordGenerator, error) {
	g := &RandomRecordGenerator{size: 100}
	seed := int64(1)
	for _, part := range strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == ',' }) {
		name, value, _ := strings.Cut(part, "=")
		target := map[string]*int64{"size": &g.size, "keys": &g.keys, "seed": &seed}[name]
		n, err := units.ParseSize(value)
		if target == nil || err != nil {
			return nil, exit.Usagef("--gen %s: expected a specification such as size=1KiB keys=1000 seed=1", part)
		}
		*target = n
	}
	if g.size > MaxInputRecordBytes {
		return nil, exit.Usagef("--gen: size must be at most %s", humanize.Size(MaxInputRecordBytes))
	}
	g.rng = rand.New(rand.NewPCG(uint64(seed), 0))
	const alphabet = "abcdefghijklmnopqrstuvwxyz0123456789"
	g.pool = make([]byte, g.size+1<<16)
	for i := range g.pool {
		g.pool[i] = alphabet[g.rng.IntN(len(alphabet))]
	}
	return g, nil
}
