package jsonschema

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// maxURIBytes limits the length of a resolved $id, which every $id and $ref below it repeats.
const maxURIBytes = 2048

// draft is the number or the year of a version of JSON Schema.
type draft int

// draftOf reads the keyword $schema. For an unknown value it returns outer, the draft of the
// enclosing schema.
func draftOf(v *jsontree.Value, outer draft) draft {
	uri, _ := v.GetString("$schema")
	_, path, _ := strings.Cut(uri, "://json-schema.org/")
	switch strings.TrimSuffix(path, "#") {
	case "draft-04/schema":
		return 4
	case "draft-06/schema":
		return 6
	case "draft-07/schema":
		return 7
	case "draft/2019-09/schema":
		return 2019
	case "draft/2020-12/schema":
		return 2020
	}
	return outer
}

// resource is a schema document, or a subschema with an $id. It is what the part of a $ref before
// the "#" identifies.
type resource struct {
	uri     *url.URL
	root    *jsontree.Value
	draft   draft
	anchors map[string]*jsontree.Value
	// dynamic has the dynamic anchors; $recursiveAnchor is the one named "". The nodes are set
	// once the resource is used.
	dynamic map[string]*node
	used    bool
}

// catalog holds every schema resource that a $ref can reach. Nothing is ever loaded from a file or
// the network.
type catalog struct {
	byURI   map[string]*resource
	byName  map[string]*resource // referenced schemas by reference name
	byRoot  map[*jsontree.Value]*resource
	members map[*jsontree.Value]map[string]*jsontree.Value // an index of each object on a JSON pointer's path
}

// addTexts registers the resources of a schema and its references, and returns the schema's root
// resource.
func (c *catalog) addTexts(text *jsontree.Value, imports []schema.Import) (*resource, error) {
	main := c.add(&url.URL{Scheme: "schema", Path: "/"}, text, draftOf(text, 7))
	if err := c.scanForIDs(text, main); err != nil {
		return nil, err
	}
	for _, im := range imports {
		v, err := jsontree.Parse([]byte(im.Text), schema.MaxDepth)
		if err == nil {
			uri, invalid := main.uri.Parse(im.Name)
			if invalid != nil {
				uri = &url.URL{Scheme: "schema", Path: "/" + im.Name}
			}
			r := c.add(uri, v, draftOf(v, main.draft))
			c.byName[im.Name], err = r, c.scanForIDs(v, r)
		}
		if err != nil {
			return nil, fmt.Errorf("reference %q: %w", im.Name, err)
		}
	}
	return main, nil
}

func (c *catalog) add(uri *url.URL, root *jsontree.Value, d draft) *resource {
	r := &resource{root: root, draft: d, anchors: map[string]*jsontree.Value{}, dynamic: map[string]*node{}}
	c.byRoot[root] = r
	c.registerURI(r, uri)
	return r
}

func (c *catalog) registerURI(r *resource, uri *url.URL) {
	r.uri = uri
	if key := withoutFragment(uri); c.byURI[key] == nil {
		c.byURI[key] = r
	}
}

func withoutFragment(uri *url.URL) string {
	key, _, _ := strings.Cut(uri.String(), "#")
	return key
}

// scanForIDs finds the ids and anchors in v, also below unknown keywords.
func (c *catalog) scanForIDs(v *jsontree.Value, r *resource) error {
	r, err := c.registerIDAndAnchors(v, r)
	for i := 0; err == nil && i < len(v.Items); i++ {
		switch member := &v.Items[i]; member.Name {
		case "enum", "const", "default", "examples": // these hold data
		case "properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas":
			for j := 0; err == nil && j < len(member.Items); j++ {
				err = c.scanForIDs(&member.Items[j], r)
			}
		default:
			err = c.scanForIDs(member, r)
		}
	}
	return err
}

// registerIDAndAnchors notes the id and the anchors of v, and returns the resource that v belongs
// to.
func (c *catalog) registerIDAndAnchors(v *jsontree.Value, r *resource) (*resource, error) {
	id, _ := v.GetString("$id")
	if r.draft == 4 {
		id, _ = v.GetString("id")
	}
	if _, isRef := v.GetString("$ref"); isRef && r.draft <= 7 && v != r.root {
		id = ""
	}
	base, anchor, _ := strings.Cut(id, "#")
	if uri, err := r.uri.Parse(base); base != "" && err == nil {
		if len(uri.String()) > maxURIBytes {
			return nil, fmt.Errorf("the $id %s is longer than %d bytes", jsontree.QuoteForError(id), maxURIBytes)
		}
		if v == r.root {
			c.registerURI(r, uri)
		} else {
			r = c.add(uri, v, draftOf(v, r.draft))
		}
	}
	if anchor != "" {
		r.anchors[anchor] = v
	}
	if name, ok := v.GetString("$anchor"); ok {
		r.anchors[name] = v
	}
	if name, ok := v.GetString("$dynamicAnchor"); ok {
		r.anchors[name], r.dynamic[name] = v, nil
	}
	if recursive := v.Get("$recursiveAnchor"); recursive != nil && recursive.Text == "true" && v == r.root {
		r.anchors[""], r.dynamic[""] = v, nil
	}
	return r, nil
}

// find resolves a $ref that occurs in the resource from. It returns the target schema and the
// resource that contains it. The schema is nil for a metaschema.
func (c *catalog) find(ref string, from *resource) (*jsontree.Value, *resource, error) {
	if r := c.byName[ref]; r != nil && !strings.Contains(ref, "#") {
		return r.root, r, nil
	}
	base, fragment, _ := strings.Cut(ref, "#")
	r := from
	if base != "" {
		r = c.resourceAt(base, from)
	}
	switch {
	case r == nil && c.byName[ref] != nil:
		r = c.byName[ref]
	case r == nil && strings.Contains(base, "://json-schema.org/"):
		return nil, from, nil
	case r == nil:
		return nil, nil, errors.New("the target is not one of the schema's references; external files and URLs are " +
			"never loaded")
	}
	if plain, err := url.PathUnescape(fragment); err == nil {
		fragment = plain
	}
	if fragment == "" || fragment[0] == '/' {
		return c.followPointer(fragment, r)
	}
	if v := r.anchors[fragment]; v != nil {
		return v, r, nil
	}
	return nil, nil, errors.New("there is no such anchor in the referenced schema")
}

func (c *catalog) resourceAt(base string, from *resource) *resource {
	if r := c.byName[base]; r != nil {
		return r
	}
	uri, err := from.uri.Parse(base)
	if err != nil {
		return nil
	}
	return c.byURI[withoutFragment(uri)]
}

// followPointer walks a JSON pointer (RFC 6901).
func (c *catalog) followPointer(pointer string, r *resource) (*jsontree.Value, *resource, error) {
	v := r.root
	for _, step := range strings.Split(pointer, "/")[1:] {
		step = strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~")
		if v = c.member(v, step); v == nil {
			return nil, nil, fmt.Errorf("%s does not exist", jsontree.QuoteForError(step))
		}
		if inner := c.byRoot[v]; inner != nil {
			r = inner
		}
	}
	return v, r, nil
}

func (c *catalog) member(v *jsontree.Value, name string) *jsontree.Value {
	if c.members[v] == nil {
		c.members[v] = make(map[string]*jsontree.Value, len(v.Items))
		for i := range v.Items {
			key := v.Items[i].Name
			if v.Kind == jsontree.Array {
				key = strconv.Itoa(i)
			}
			c.members[v][key] = &v.Items[i]
		}
	}
	return c.members[v][name]
}
