package state

import (
	"strings"
	"unicode/utf8"
)

// ChangeKind is the kind of a Change.
type ChangeKind string

// The kinds of changes. Their values are sent between brokers and appear in the audit log.
const (
	ChangeRegister      ChangeKind = "register"
	ChangeDeleteVersion ChangeKind = "delete-version"
	ChangeDeleteSubject ChangeKind = "delete-subject"
	ChangeSetConfig     ChangeKind = "set-config"
	ChangeDeleteConfig  ChangeKind = "delete-config"
	ChangeSetMode       ChangeKind = "set-mode"
	ChangeDeleteMode    ChangeKind = "delete-mode"
)

// Change is a request to modify the registry. It is sent to the topic's leader as JSON.
type Change struct {
	Kind ChangeKind `json:"kind"`
	// For settings, Subject may also be a context; "" is then the default context.
	Subject   string `json:"subject"`
	Version   int32  `json:"version,omitempty"`   // to delete, or to register as
	ID        int32  `json:"id,omitempty"`        // to register with, in IMPORT mode
	Schema    Schema `json:"schema,omitzero"`     // to register
	Normalize bool   `json:"normalize,omitempty"` // for ChangeRegister
	Deleted   bool   `json:"deleted,omitempty"`   // import the version as soft-deleted
	Permanent bool   `json:"permanent,omitempty"` // for ChangeDeleteVersion and ChangeDeleteSubject
	Config    Config `json:"config,omitzero"`     // the fields to set
	Mode      Mode   `json:"mode,omitempty"`

	// Force lets ChangeSetMode enter IMPORT mode although there are live versions, and lets
	// ChangeRegister import one version in READWRITE mode. Both need the same permission.
	Force bool `json:"force,omitempty"`

	// SourceMaxID is the highest id in the registry from which a version with an ID is imported.
	// The version's context then assigns no id up to LastSkippedSchemaID.
	SourceMaxID int32 `json:"sourceMaxId,omitempty"`

	// Unset lists the JSON names of the Config fields that ChangeSetConfig removes.
	Unset []string `json:"unset,omitempty"`

	// Principal is charged for the space that the change uses. It is "" for an unauthenticated
	// user. The leader rejects the change if it knows that the principal's credentials were revoked
	// after RevokedAt.
	Principal string `json:"principal,omitempty"`
	RevokedAt int64  `json:"revokedAt,omitempty"`

	// SimilarIDs are the ids of stored schemas that may be equivalent although their text differs.
	// A registration may reuse one of them. Authorize sets them.
	SimilarIDs []int32 `json:"lookalikes,omitempty"`

	// MaybeWritten indicates that an earlier attempt may have been written. A deletion that finds
	// nothing to delete then returns Expected, which Authorize has set.
	MaybeWritten bool         `json:"repeat,omitempty"`
	Expected     ChangeResult `json:"expected,omitzero"`
}

// ChangeResult is the response to a Change.
type ChangeResult struct {
	Version  Version `json:"version,omitzero"`   // the version that was registered or found
	Versions []int32 `json:"versions,omitempty"` // the versions that were deleted
	Config   Config  `json:"config,omitzero"`    // the settings that were set or deleted
	Mode     Mode    `json:"mode,omitempty"`     // the mode that was set or deleted
}

// ChangePlan is the outcome of a Change: the records to write, and the response.
type ChangePlan struct {
	// Records must be appended as one batch. There are none if nothing changes.
	Records []Record
	// Result may be returned to the client once the records are committed.
	Result ChangeResult
}

func (k ChangeKind) deletes() bool { return strings.HasPrefix(string(k), "delete-") }

// Authorize checks the user's permissions on the broker that received a change, and returns the
// permission that allows it. It resolves aliases and "latest" to their current targets, so that the
// leader and each retry act on exactly what was authorized.
func (v UserView) Authorize(c Change) (Change, Permission, error) {
	c.Subject, c.Mode = canonical(c.Subject), Mode(strings.ToUpper(string(c.Mode)))
	if c.Kind == ChangeRegister || c.Kind == ChangeDeleteVersion || c.Kind == ChangeDeleteSubject {
		v, c.Subject = v.followAlias(c.Subject)
	}
	need := c.neededPermission()
	err := v.require(need)
	switch alias := c.Config.Alias; {
	case err != nil:
	case !utf8.ValidString(c.Subject): // JSON encoding would alter the name
		err = checkName(c.Subject)
	case c.Kind == ChangeRegister && !c.amendsLatest(): // only the leader knows which schema is amended
		if c.Schema, err = v.checkSubmitted(c.Subject, c.Schema); err == nil {
			c.SimilarIDs = v.maybeEquivalentIDs(c)
		}
	case c.Kind == ChangeSetConfig && alias != nil && *alias != "":
		err = v.require(permissionFor(OperationDescribe, QualifySubject(contextOf(c.Subject), *alias)))
	case c.Kind.deletes():
		var d ChangePlan
		d, err = v.State.decide(c)
		c.Expected = d.Result
		if err == nil && c.Kind == ChangeDeleteVersion {
			c.Version = d.Result.Versions[0]
		}
	}
	return c, need, err
}

func (c Change) neededPermission() Permission {
	switch {
	case isContext(c.Subject), c.Kind == ChangeRegister && c.ID > 0, c.Kind == ChangeSetMode && c.Mode == ModeImport:
		return Permission{Operation: OperationAlter}
	case c.Kind == ChangeRegister:
		return permissionFor(OperationWrite, c.Subject)
	case c.Kind == ChangeDeleteVersion || c.Kind == ChangeDeleteSubject:
		return permissionFor(OperationDelete, c.Subject)
	}
	return permissionFor(OperationAlterConfigs, c.Subject)
}

// PlanChange returns the records for a change that Authorize returned. It does not change the
// state. The caller must append them directly after the last record that the state has applied.
func (s *State) PlanChange(c Change) (ChangePlan, error) {
	d, err := s.decide(c)
	if err == nil {
		return d, nil
	}
	if code := AsError(err).Code; c.MaybeWritten && c.Kind.deletes() && isAlreadyDeleted(code) {
		return ChangePlan{Result: c.Expected}, nil
	}
	return ChangePlan{}, err
}

// isAlreadyDeleted reports whether this is the error code that a deletion gets when it is repeated
// after a success.
func isAlreadyDeleted(code int) bool {
	return code == CodeNoSubject || code == CodeNoVersion || code == CodeSubjectDeleted || code == CodeVersionDeleted
}

func (s *State) decide(c Change) (ChangePlan, error) {
	switch c.Kind {
	case ChangeRegister:
		d, err := s.register(c)
		d.Records = append(d.Records, s.gapRecords(c)...)
		return d, err
	case ChangeDeleteVersion:
		return s.deleteVersion(c.Subject, c.Version, c.Permanent)
	case ChangeDeleteSubject:
		return s.deleteSubject(c.Subject, c.Permanent)
	case ChangeSetConfig:
		return s.setConfig(c.Subject, c.Config, c.Unset, c.Principal)
	case ChangeDeleteConfig:
		return s.deleteSetting(keyConfig, c.Subject)
	case ChangeSetMode:
		return s.setMode(c.Subject, c.Mode, c.Force, c.Principal)
	case ChangeDeleteMode:
		return s.deleteSetting(keyMode, c.Subject)
	}
	return ChangePlan{}, Errorf(CodeInternal, "Internal error: unknown registry operation %q", c.Kind)
}
