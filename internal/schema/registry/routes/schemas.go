package routes

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// CompatibilityResponse is the response to a compatibility check.
type CompatibilityResponse struct {
	IsCompatible bool     `json:"is_compatible"`
	Messages     []string `json:"messages,omitzero"`  // only with verbose=true
	Warnings     []string `json:"warnings,omitempty"` // only with verbose=true; specific to Karst
}

// SubjectVersion identifies one of the subject versions that use a schema id.
type SubjectVersion struct {
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

// requestedForm returns the form that the "format" parameter requests, or the stored form if the
// schema type does not support it.
func (r *request) requestedForm(t schema.Type) schema.TextForm {
	f := schema.TextForm(r.query.Get("format"))
	if f == schema.TextFormResolved && t == schema.Avro || f == schema.TextFormSerialized && t == schema.Protobuf {
		return f
	}
	return schema.TextFormStored
}

// queryVersion runs a query for a single version, and prints its schema in the requested form.
func (r *request) queryVersion(immutable bool, query func(state.UserView) (state.Version, error)) (state.Version, error) {
	return read(r, immutable, func(view state.UserView) (state.Version, error) {
		v, err := query(view)
		if err == nil && r.requestedForm(v.Type) != schema.TextFormStored {
			v.Text, err = view.State.FormatSchema(v, r.requestedForm(v.Type))
		}
		if r.query.Get("referenceFormat") == "qualified" {
			v.References = v.QualifiedReferences()
		}
		return v, err
	})
}

func (r *request) subjectHint() string { return r.qualify(r.query.Get("subject")) }

func (r *request) byID() (state.Version, error) {
	id := r.id()
	return r.queryVersion(true, func(v state.UserView) (state.Version, error) { return v.SchemaByID(id, r.subjectHint()) })
}

func (r *request) byVersion() (state.Version, error) {
	version := r.version()
	return r.queryVersion(false, func(v state.UserView) (state.Version, error) {
		return v.Version(r.subject(), version, r.flag("deleted"))
	})
}

func schemaText(v state.Version, err error) ([]byte, error) { return []byte(v.Text), err }

func byID(r *request) ([]byte, error) {
	found, err := r.byID()
	resp := struct {
		state.Version
		MaxID int32 `json:"maxId,omitempty"`
	}{Version: found}
	if err == nil && r.flag("fetchMaxId") {
		resp.MaxID, err = read(r, false, func(v state.UserView) (int32, error) { return v.State.HighestID(found.Subject), nil })
	}
	return jsonResponse(resp, err)
}

func textByID(r *request) ([]byte, error)      { return schemaText(r.byID()) }
func byVersion(r *request) ([]byte, error)     { return jsonResponse(r.byVersion()) }
func textByVersion(r *request) ([]byte, error) { return schemaText(r.byVersion()) }

func byGUID(r *request) ([]byte, error) {
	guid := r.guid()
	return jsonResponse(r.queryVersion(true, func(v state.UserView) (state.Version, error) { return v.SchemaByGUID(guid) }))
}

func byMetadata(r *request) ([]byte, error) {
	keys, values, properties := r.query["key"], r.query["value"], map[string]string{}
	if len(keys) != len(values) {
		r.fail(state.CodeBadRequest, "Each \"key\" parameter requires a matching \"value\" parameter")
	}
	for i := range min(len(keys), len(values)) {
		properties[keys[i]] = values[i]
	}
	return jsonResponse(r.queryVersion(false, func(v state.UserView) (state.Version, error) {
		return v.LatestWithProperties(r.subject(), properties, r.flag("deleted"))
	}))
}

func idsOfGUID(r *request) ([]byte, error) {
	guid := r.guid()
	return pagedList(r, func(v state.UserView) ([]state.ContextID, error) { return v.IDsByGUID(guid) })
}

func subjectsOfID(r *request) ([]byte, error) {
	id := r.id()
	return pagedList(r, func(v state.UserView) (subjects []string, err error) {
		uses, err := v.VersionsByID(id, r.subjectHint(), r.flag("deleted"))
		for _, use := range uses {
			subjects = append(subjects, use.Subject)
		}
		return slices.Compact(subjects), err
	})
}

func versionsOfID(r *request) ([]byte, error) {
	id := r.id()
	return pagedList(r, func(v state.UserView) (versions []SubjectVersion, err error) {
		uses, err := v.VersionsByID(id, r.subjectHint(), r.flag("deleted"))
		for _, use := range uses {
			versions = append(versions, SubjectVersion{use.Subject, use.Version})
		}
		return versions, err
	})
}

func referencedBy(r *request) ([]byte, error) {
	version := r.version()
	return pagedList(r, func(v state.UserView) ([]int32, error) {
		return v.ReferencedBy(r.subject(), version, r.flag("deleted"))
	})
}

func listSchemas(r *request) ([]byte, error) {
	return pagedList(r, func(v state.UserView) ([]state.Version, error) { return v.Schemas(r.filter("")), nil })
}

func listSubjects(r *request) ([]byte, error) {
	return pagedList(r, func(v state.UserView) ([]string, error) { return v.Subjects(r.filter(state.AllContexts)), nil })
}

func listVersions(r *request) ([]byte, error) {
	if r.flag("deletedAsNegative") {
		return pagedList(r, func(v state.UserView) ([]int32, error) { return v.VersionsDeletedAsNegative(r.subject()) })
	}
	return pagedList(r, func(v state.UserView) ([]int32, error) { return v.Versions(r.subject(), r.filter("")) })
}

func listContexts(r *request) ([]byte, error) {
	other := func(context string) bool { return !strings.HasPrefix(context, r.query.Get("contextPrefix")) }
	return pagedList(r, func(v state.UserView) ([]string, error) { return slices.DeleteFunc(v.Contexts(), other), nil })
}

func lookup(r *request) ([]byte, error) {
	body := decodeVersion(r, state.UserView.AuthorizeLookup)
	return jsonResponse(r.queryVersion(false, func(v state.UserView) (state.Version, error) {
		return v.Lookup(r.subject(), body.Schema, r.flag("normalize"), r.flag("deleted"))
	}))
}

func checkCompatibility(r *request) ([]byte, error) {
	version, body := r.version(), decodeVersion(r, state.UserView.AuthorizeCompatibilityCheck)
	result, err := read(r, false, func(v state.UserView) (state.CompatibilityResult, error) {
		return v.CheckCompatibility(r.subject(), version, body.Schema, r.flag("normalize"))
	})
	c := CompatibilityResponse{IsCompatible: len(result.Reasons) == 0}
	if r.flag("verbose") {
		c.Messages, c.Warnings = append([]string{}, result.Reasons...), result.Warnings
	}
	return jsonResponse(c, err)
}

// register handles a registration. If the subject already has the schema, it responds from this
// broker's copy of the registry. Otherwise it writes the schema.
func register(r *request) ([]byte, error) {
	body := decodeVersion(r, state.UserView.AuthorizeRegister)
	c := state.Change{
		Kind: state.ChangeRegister, Subject: r.subject(), Schema: body.Schema, ID: body.ID, Version: body.Version,
		Deleted: body.Deleted, Normalize: r.flag("normalize"), Force: r.flag("import"), SourceMaxID: r.sourceMaxID(),
	}
	var known bool
	found, err := read(r, false, func(v state.UserView) (found state.Version, _ error) {
		found, known = v.FindRegistered(c)
		return found, nil
	})
	if err == nil && !known {
		var result state.ChangeResult
		result, err = r.write(c)
		found = result.Version
	}
	if found.Warnings = r.warnings(found); !known && len(found.Warnings) > 0 {
		r.backend.Warn(found)
	}
	if err != nil || r.requestedForm(found.Type) == schema.TextFormStored {
		return jsonResponse(found, err)
	}
	return jsonResponse(r.queryVersion(false, func(state.UserView) (state.Version, error) { return found, nil }))
}

func deleteSubject(r *request) ([]byte, error) {
	result, err := r.write(state.Change{Kind: state.ChangeDeleteSubject, Permanent: r.flag("permanent")})
	return jsonResponse(result.Versions, err)
}

func deleteVersion(r *request) ([]byte, error) {
	result, err := r.write(state.Change{Kind: state.ChangeDeleteVersion, Version: r.version(), Permanent: r.flag("permanent")})
	if err != nil {
		return nil, err
	}
	return jsonResponse(result.Versions[0], nil)
}

// warnings lists the rules of a registered JSON Schema that validation skips, and the Protobuf
// messages for which a client computes a different index. The registration succeeds even if the
// warnings cannot be determined.
func (r *request) warnings(v state.Version) []string {
	if v.Type != schema.JSON && v.Type != schema.Protobuf {
		return nil
	}
	parsed, err := read(r, false, func(view state.UserView) (schema.Schema, error) {
		parsed, _, err := view.State.Parse(v.Subject, v.Version)
		return parsed, err
	})
	if s, ok := parsed.(schema.JSONSchema); ok && err == nil {
		return s.UnenforcedRules(r.backend.EnforcesAllRegexPatterns())
	}
	if s, ok := parsed.(schema.MessageIndexChecker); ok && err == nil {
		return s.IndexMismatches()
	}
	return []string{"the schema could not be read back, so it was not checked for warnings"}
}
