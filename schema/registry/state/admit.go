package state

import "slices"

// The methods of this file refuse a call before its body is read, so that a user without any
// permission costs no memory. Each refuses only if no body could succeed.

// AuthorizeCheck returns an error unless the user may check a schema against a subject.
func (v View) AuthorizeCheck(subject string) error {
	v, subject = v.followAlias(subject)
	return v.require(permissionFor(Describe, subject))
}

// AuthorizeLookup returns an error unless the user may read some version of a subject.
func (v View) AuthorizeLookup(subject string) error {
	err := v.AuthorizeCheck(subject)
	if err != nil && slices.ContainsFunc(v.State.versions(v.State.resolveAlias(subject), true), v.mayRead) {
		return nil
	}
	return err
}

// AuthorizeRegister returns an error unless the user may add a version to a subject, import one, or
// register one that it has already.
func (v View) AuthorizeRegister(subject string) error {
	if v.AuthorizeLookup(subject) == nil || v.may(Permission{Operation: Alter}) {
		return nil
	}
	v, subject = v.followAlias(subject)
	return v.require(Change{Kind: Register, Subject: canonical(subject)}.neededPermission())
}

// AuthorizeSetConfig returns an error unless the user may change the settings of a subject or context.
func (v View) AuthorizeSetConfig(subject string) error {
	return v.require(Change{Kind: SetConfig, Subject: canonical(subject)}.neededPermission())
}

// AuthorizeSetMode returns an error unless the user may give a subject or context some mode.
func (v View) AuthorizeSetMode(subject string) error {
	if v.may(Permission{Operation: Alter}) { // for IMPORT
		return nil
	}
	return v.AuthorizeSetConfig(subject)
}
