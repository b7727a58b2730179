package plan

import (
	"fmt"
	"strings"
)

// maxSecretsNamed bounds the length of the warning, which is saved in the metadata.
const maxSecretsNamed = 50

// warnOfSecrets names the secret settings that the old cluster had, and that no backup holds.
func (p *planner) warnOfSecrets() {
	settings := p.Source.Main().SecretsLeftOut()
	if more := len(settings) - maxSecretsNamed; more > 0 {
		settings = append(settings[:maxSecretsNamed], fmt.Sprintf("and %d more", more))
	}
	if len(settings) > 0 {
		p.warnf("", "A backup holds no secret settings. Set these again if you need them: %s.",
			strings.Join(settings, ", "))
	}
}
