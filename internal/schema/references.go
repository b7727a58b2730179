package schema

import "fmt"

// Reference identifies another schema that a schema depends on.
type Reference struct {
	// Name is how the schema text refers to it: an Avro full name, a Protobuf import or a JSON
	// $ref.
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

// Import is the text of a referenced schema.
type Import struct {
	Name string
	Text string
}

// ReferenceLookup returns the text and the references of a referenced version. If the registry has
// contexts, the subjects of the returned references must be qualified with their context.
type ReferenceLookup func(Reference) (text string, references []Reference, err error)

// ResolveReferences returns all directly and indirectly referenced schemas, each after its own
// dependencies. Each name appears only once, so reference cycles terminate. A direct reference
// takes precedence over an indirect one of the same name.
func ResolveReferences(references []Reference, lookup ReferenceLookup) ([]Import, error) {
	r := resolver{lookup: lookup, direct: map[string]Reference{}, seen: map[string]bool{}}
	for _, ref := range references {
		if first, ok := r.direct[ref.Name]; ok && first != ref {
			return nil, fmt.Errorf("two references have the name %q", ref.Name)
		}
		r.direct[ref.Name] = ref
	}
	if err := r.add(references); err != nil {
		return nil, err
	}
	return r.imports, nil
}

type resolver struct {
	lookup  ReferenceLookup
	direct  map[string]Reference
	seen    map[string]bool
	imports []Import
	bytes   int
}

func (r *resolver) add(references []Reference) error {
	for _, ref := range references {
		if r.seen[ref.Name] {
			continue
		}
		r.seen[ref.Name] = true
		if len(r.seen) > MaxReferences {
			return fmt.Errorf("the schema has more than %d references, including indirect references", MaxReferences)
		}
		if direct, ok := r.direct[ref.Name]; ok {
			ref = direct
		}
		text, below, err := r.lookup(ref)
		if err != nil {
			return fmt.Errorf("reference %q (subject %q, version %d): %w", ref.Name, ref.Subject, ref.Version, err)
		}
		if r.bytes += len(text); r.bytes > MaxReferencedBytes {
			return fmt.Errorf("the referenced schemas are larger than %d bytes in total", MaxReferencedBytes)
		}
		if err := r.add(below); err != nil {
			return err
		}
		r.imports = append(r.imports, Import{Name: ref.Name, Text: text})
	}
	return nil
}
