package jsonschema

import (
	"cmp"
	"errors"
	"slices"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
	"github.com/karstlog/karst/internal/util/javanum"
)

// EncodeRESTProxyKey returns the bytes that Confluent's REST Proxy writes for a JSON key without a
// schema. These bytes determine the key's partition.
func EncodeRESTProxyKey(text []byte) ([]byte, error) {
	v, err := jsontree.ParseAsJackson(text)
	if err != nil {
		return nil, err
	}
	return v.MarshalAsJackson(), nil
}

// EncodeProxyKey reproduces the side effects of the REST Proxy's validator. Up to draft 7, that
// validator copies objects into hash maps, adds the defaults of absent properties, and converts
// doubles to decimals.
func (s *parsed) EncodeProxyKey(text []byte) (schema.Payload, error) {
	v, err := jsontree.ParseAsJackson(text)
	if err != nil {
		return schema.Payload{}, err
	}
	w := s.newValidator(text)
	w.collectObjects = s.root.resource.draft <= 7 && (v.Kind == jsontree.Object || v.Kind == jsontree.Array)
	if err := w.validate(s.root, v); err != nil {
		return schema.Payload{}, err
	}
	if w.collectObjects {
		c := keyCopier{defaults: map[*jsontree.Value][]jsontree.Value{}}
		if err := c.findDefaults(w.objects); err != nil {
			return schema.Payload{}, err
		}
		v = new(c.copy(v))
	}
	return schema.Payload{Bytes: v.MarshalAsJackson()}, nil
}

// maxDefaultBytes bounds what defaults add to a key, since each of its objects may get them.
const maxDefaultBytes = 16 << 10

type keyCopier struct {
	defaults map[*jsontree.Value][]jsontree.Value // the members to add to an object
}

func (c keyCopier) findDefaults(objects []visit) error {
	size := 0
	for _, o := range objects {
		for _, p := range o.schema.object.properties {
			added := jsontree.Value{Kind: jsontree.Object, Items: c.defaults[o.value]}
			if p.schema.defaultValue == nil || o.value.Get(p.name) != nil || added.Get(p.name) != nil {
				continue
			}
			member := *p.schema.defaultValue
			member.Name = p.name
			if size += len(p.name) + len(member.Append(nil, jsontree.StyleAsGiven)); size > maxDefaultBytes {
				return errors.New("applying the schema's defaults adds more than 16 KiB of data")
			}
			c.defaults[o.value] = append(added.Items, member)
		}
	}
	return nil
}

func (c keyCopier) copy(v *jsontree.Value) jsontree.Value {
	own := jsontree.Value{Kind: v.Kind, Name: v.Name, Text: v.Text}
	for _, items := range [][]jsontree.Value{v.Items, c.defaults[v]} {
		for i := range items {
			own.Items = append(own.Items, c.copy(&items[i]))
		}
	}
	switch v.Kind {
	case jsontree.Number:
		own.Text = javanum.FormatBigDecimal(v.Text)
	case jsontree.Object:
		sortAsHashMap(own.Items)
	}
	return own
}

// sortAsHashMap sorts members in the iteration order of Java's HashMap. The order is exact unless
// more than eight members share a bucket.
func sortAsHashMap(members []jsontree.Value) {
	buckets := 16
	for len(members) > buckets/4*3 {
		buckets *= 2
	}
	bucket := make(map[string]uint32, len(members))
	for _, m := range members {
		var hash uint32
		for _, c := range jsontree.UTF16(m.Name) {
			hash = 31*hash + uint32(c)
		}
		bucket[m.Name] = (hash ^ hash>>16) % uint32(buckets)
	}
	slices.SortStableFunc(members, func(a, b jsontree.Value) int { return cmp.Compare(bucket[a.Name], bucket[b.Name]) })
}
