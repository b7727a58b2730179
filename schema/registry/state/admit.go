package state

import "slices"

// The methods of this file refuse a call before its body is read, so that a user without any
// permission costs no memory. Each refuses only if no body could succeed.

// MayCheck returns an error unless the user may check a schema against a subject.
func (v View) MayCheck(subject string) error {
	v, subject = v.followAlias(subject)
	return v.require(permissionFor(Describe, subject))
}

// MayLookUp returns an error unless the user may read some version of a subject.
func (v View) MayLookUp(subject string) error {
	err := v.MayCheck(subject)
	if err != nil && slices.ContainsFunc(v.State.versions(v.State.resolveAlias(subject), true), v.mayRead) {
		return nil
	}
	return err
}

// MayRegister returns an error unless the user may add a version to a subject, import one, or
// register one that it has already.
func (v View) MayRegister(subject string) error {
	if v.MayLookUp(subject) == nil || v.may(Need{Operation: Alter}) {
		return nil
	}
	v, subject = v.followAlias(subject)
	return v.require(Change{Kind: Register, Subject: canonical(subject)}.neededPermission())
}

// MaySetConfig returns an error unless the user may change the settings of a subject or context.
func (v View) MaySetConfig(subject string) error {
	return v.require(Change{Kind: SetConfig, Subject: canonical(subject)}.neededPermission())
}

// MaySetMode returns an error unless the user may give a subject or context some mode.
func (v View) MaySetMode(subject string) error {
	if v.may(Need{Operation: Alter}) { // for IMPORT
		return nil
	}
	return v.MaySetConfig(subject)
}
