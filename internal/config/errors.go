package config

// ValueError reports an invalid value. Its text is the message that a client receives with
// INVALID_CONFIG; Kafka's clients and tools look for "Invalid value".
type ValueError struct {
	Name, Value string
	Null        bool   // there was no value at all
	Reason      string // why, beginning with a capital letter
	Sensitive   bool   // the value must not appear in messages
}

// Error names the option, the value and what was expected.
func (e *ValueError) Error() string {
	v := e.Value
	switch {
	case e.Null:
		v = "null"
	case e.Sensitive:
		v = "[hidden]"
	}
	s := "Invalid value " + v + " for configuration " + e.Name
	if e.Reason == "" {
		return s
	}
	return s + ": " + e.Reason
}

// UnknownError reports a name that is not an option of the scope.
type UnknownError struct {
	Scope   Scope
	Name    string
	Suggest string // the nearest known name, or empty
}

// Error returns Kafka's message, with the nearest known name if there is one.
func (e *UnknownError) Error() string {
	s := "Unknown " + e.Scope.String() + " config name: " + e.Name
	if e.Suggest != "" {
		s += " (did you mean " + e.Suggest + "?)"
	}
	return s
}

// ConflictError reports values that are valid individually but not together.
type ConflictError struct {
	Names  []string
	Reason string
}

// Error is a sentence naming the options.
func (e *ConflictError) Error() string { return e.Reason }
