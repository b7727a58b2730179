package config

import (
	"strconv"
	"strings"
)

// Spelling checks a value and returns the text to store and to show to clients. That is the value as written, because
// tools such as Terraform compare texts. A number with a unit ("7d"), which Kafka's clients cannot parse, is made canonical.
func (o Option) Spelling(value string) (string, error) {
	canonical, err := o.Canonical(value)
	if err != nil {
		return "", err
	}
	switch o.Name {
	case "karst.durability", "min.insync.replicas": // the metadata image compares these as text, in every release
		return canonical, nil
	}
	if _, err := strconv.ParseFloat(strings.TrimSpace(value), 64); err != nil && o.Unit != NoUnit {
		return canonical, nil
	}
	return value, nil
}

// spelling is Option.Spelling for a value that was checked when it was set.
func spelling(o *Option, raw string) string {
	if v, err := o.Spelling(raw); err == nil {
		return v
	}
	return raw
}
