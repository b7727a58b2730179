package mirrorconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/internal/properties"
	"github.com/karstlog/karst/internal/textfile"
)

// parseProperties parses a properties file, or a connector as Kafka Connect keeps it.
func parseProperties(text string) ([]properties.Property, error) {
	switch {
	case strings.HasPrefix(strings.TrimSpace(text), "{"):
		return parseConnectorJSON(text)
	case strings.Contains(text, "apiVersion:"):
		return nil, errors.New("YAML is not supported; use one NAME=VALUE per line")
	}
	return admin.ParseClientLines(text)
}

// parseConnectorJSON reads the JSON of Connect's REST API: the settings alone, or in the member config.
func parseConnectorJSON(text string) (lines []properties.Property, _ error) {
	var connector struct{ Config json.RawMessage }
	settings := []byte(text)
	if json.Unmarshal(settings, &connector) == nil && connector.Config != nil {
		settings = connector.Config
	}
	err := textfile.Fields(settings, func(name string, raw json.RawMessage) error {
		if raw[0] == '{' || raw[0] == '[' {
			return fmt.Errorf("%s: the value of a connector setting must be a string", name)
		}
		var value string // null is empty
		if json.Unmarshal(raw, &value) != nil {
			value = string(raw)
		}
		before, _, _ := strings.Cut(text, `"`+name+`"`)
		lines = append(lines, properties.Property{Name: name, Value: value, Line: 1 + strings.Count(before, "\n")})
		return nil
	})
	return lines, err
}
