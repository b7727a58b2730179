package ui

// ValueOrigin is where a value comes from.
type ValueOrigin struct {
	Name   string // a path, or a description for the user
	IsFile bool
}

// CommandLineOrigin is the origin of what the user has typed.
var CommandLineOrigin = ValueOrigin{Name: "the command line"}

// FileOrigin is the origin of a file's content.
func FileOrigin(path string) ValueOrigin { return ValueOrigin{Name: path, IsFile: true} }

// EnvVarOrigin is the origin of an environment variable's value.
func EnvVarOrigin(name string) ValueOrigin {
	return ValueOrigin{Name: "the environment variable " + name}
}

// PropertyOrigins returns the origins of a property in a client's file: that file, which may be standard
// input, and whatever its config providers have read.
func (s *Session) PropertyOrigins(file, property string) []ValueOrigin {
	return append([]ValueOrigin{{Name: InputDisplayName(file), IsFile: file != "-"}}, s.ProviderOrigins[property]...)
}
