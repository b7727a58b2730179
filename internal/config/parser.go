package config

import (
	"slices"
	"strconv"
	"time"
)

// parser reads typed values out of layers and collects the errors, so that a struct can be filled in one go.
// Asking for an option that is not in the table is a bug and panics.
type parser struct {
	layers *Layers
	scope  Scope
	err    error   // the first of errs
	errs   []error // without repetitions
}

func (p *parser) option(name string) *Option { return mustFind(p.scope, name) }

func mustFind(s Scope, name string) *Option {
	o, ok := find(s, name)
	if !ok {
		panic("config: no " + s.String() + " option " + name)
	}
	return o
}

// string returns an option's effective value, or "" if it has none. It validates the value, since a
// file may hold anything.
func (p *parser) string(name string) string {
	o := p.option(name)
	v, null, src := p.layers.effectiveValue(o)
	if null || src == SourceDefault {
		return v
	}
	c, err := o.Canonical(v)
	p.fail(err)
	return c
}

func (p *parser) fail(err error) {
	if err != nil && !slices.ContainsFunc(p.errs, func(e error) bool { return e.Error() == err.Error() }) {
		p.errs = append(p.errs, err)
		p.err = p.errs[0]
	}
}

func (p *parser) source(name string) Source {
	_, _, src := p.layers.effectiveValue(p.option(name))
	return src
}

func (p *parser) isSet(name string) bool { return p.source(name) != SourceDefault }

func (p *parser) int64(name string) int64 {
	v := p.string(name)
	if v == "" {
		return 0
	}
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil {
		p.fail(&ValueError{Name: name, Value: v, Reason: "Not a number"})
	}
	return n
}

func (p *parser) int32(name string) int32 { return int32(p.int64(name)) } // INT was checked to fit

// duration reads an option with a unit of time. A negative value, if the option allows it, gives
// -1, which means "no limit".
func (p *parser) duration(name string) time.Duration { return p.option(name).duration(p.int64(name)) }

// duration converts n from the option's unit. An overflow gives the longest duration.
func (o Option) duration(n int64) time.Duration {
	size := unitSize[o.Unit]
	if n > 0 && n > (1<<63-1)/size {
		return 1<<63 - 1
	}
	return millis(n * size)
}

func (p *parser) bool(name string) bool { return p.string(name) == "true" }

func (p *parser) list(name string) []string { return SplitList(p.string(name)) }

func (p *parser) float(name string) float64 {
	f, err := strconv.ParseFloat(p.string(name), 64)
	if err != nil {
		p.fail(&ValueError{Name: name, Value: p.string(name), Reason: "Not a number of type DOUBLE"})
	}
	return f
}
