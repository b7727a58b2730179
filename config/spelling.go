package config

import (
	"strconv"
	"strings"
)

// Text checks a value and returns the text that clients see. It is the canonical form, which is
// what Kafka answers, except that a decimal number keeps its digits: Terraform and Strimzi would
// take the 0.5 that Kafka makes of 0.50 for a change.
func (o Option) Text(value string) (string, error) {
	canonical, err := o.Canonical(value)
	if value = strings.TrimSpace(value); err == nil && o.Type == TypeDouble && isDecimal(value) {
		return value, nil
	}
	return canonical, err
}

// isDecimal reports whether v is a plain decimal number. Units do not count, nor do the
// hexadecimal numbers and underscores that Go reads.
func isDecimal(v string) bool {
	_, err := strconv.ParseFloat(v, 64)
	return err == nil && strings.Trim(v, "0123456789.eE+-") == ""
}

// StoredText validates a value and returns the text to store. That is the result of Text, except that
// a 0 becomes exactZero for the options in which earlier releases gave 0 another meaning.
func (o Option) StoredText(value string) (string, error) {
	text, err := o.Text(value)
	if text == "0" && hasExactZero(o.Name) {
		return exactZero, err
	}
	return text, err
}

// displayText is Option.Text for a value that was checked when it was set.
func (o *Option) displayText(raw string) string {
	if v, err := o.Text(raw); err == nil {
		return v
	}
	return raw
}
