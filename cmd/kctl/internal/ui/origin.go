package ui

// Origin is where a value comes from.
type Origin struct {
	Name   string // a path, or a description for the user
	IsFile bool
}

// FromCommandLine is the origin of what the user has typed.
var FromCommandLine = Origin{Name: "the command line"}

// FromFile is the origin of a file's content.
func FromFile(path string) Origin { return Origin{Name: path, IsFile: true} }

// FromVariable is the origin of an environment variable's value.
func FromVariable(name string) Origin { return Origin{Name: "the environment variable " + name} }

// OriginsOf returns the origins of a property in a client's file: that file, which may be standard
// input, and whatever its config providers have read.
func (s *Session) OriginsOf(file, property string) []Origin {
	return append([]Origin{{Name: InputName(file), IsFile: file != "-"}}, s.ProviderOrigins[property]...)
}
