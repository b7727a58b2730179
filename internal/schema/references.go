package schema

import "fmt"

// Reference names another schema that a schema uses.
type Reference struct {
	// Name is what the text calls it: an Avro full name, a Protobuf import or a JSON $ref.
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

// Import is the text of the schema that a reference names.
type Import struct {
	Name string
	Text string
}

// Lookup returns the text and the references of the version that a reference names. Where there
// are contexts, it qualifies the subjects of the references that it returns.
type Lookup func(Reference) (text string, references []Reference, err error)

// Resolve returns all schemas that the references lead to, directly or indirectly, each after those
// that it uses. Each name appears once, and a direct reference wins over an indirect one of the
// same name, so a cycle ends.
func Resolve(references []Reference, lookup Lookup) ([]Import, error) {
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
	lookup  Lookup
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
