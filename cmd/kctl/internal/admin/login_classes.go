package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// A Java client's file can specify classes that perform its authentication, and kctl can run none
// of them. Many such classes only apply the other properties, so if the credentials are complete
// without them, kctl tries those, with a warning. It never does so for IAM: IAM settings always
// look complete, but the class may select a different identity.

var classProperties = []string{
	"sasl.login.callback.handler.class", "sasl.client.callback.handler.class", "sasl.login.class",
	"sasl.oauthbearer.jwt.retriever.class",
}

// The classes whose function kctl implements itself. They are listed without their packages, which
// shaded libraries change.
var (
	iamClasses   = []string{"IAMLoginModule", "IAMClientCallbackHandler", "DefaultLogin"}
	kafkaClasses = []string{
		"PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule", "DefaultLogin", "OAuthBearerRefreshingLogin",
		"SaslClientCallbackHandler", "OAuthBearerSaslClientCallbackHandler", "OAuthBearerLoginCallbackHandler",
		"OAuthBearerUnsecuredLoginCallbackHandler", "DefaultJwtRetriever", "ClientCredentialsJwtRetriever",
		"FileJwtRetriever",
	}
)

// javaClass matches a Java class name. Other text is kept out of messages, since it may be a
// misplaced password.
var javaClass = lazyregexp.New(`^(?:[\w$]+\.)+[\w$]+$|^[\w$]+(?:Module|Handler|Login|Retriever)$`)

func simpleName(class string) string { return class[strings.LastIndex(class, ".")+1:] }

// checkClasses reports the authentication classes that kctl does not know. incomplete describes the
// credentials that are missing without those classes, if any. It is returned unchanged if all
// classes are known.
func (p *Properties) checkClasses(mechanism, module string, incomplete error) error {
	known := kafkaClasses
	if mechanism == clientauth.MechanismAWSIAM {
		known = iamClasses
	}
	classes := []string{module}
	for _, name := range classProperties {
		classes = append(classes, p.Values[name])
	}
	classes = slices.Compact(slices.DeleteFunc(classes, func(class string) bool {
		return !javaClass().MatchString(class) || slices.Contains(known, simpleName(class))
	}))
	if len(classes) == 0 {
		return incomplete
	}
	text := "kctl cannot run the Java class " + strings.Join(classes, " or ")
	switch {
	case incomplete != nil:
		text = fmt.Sprintf("%s, and without that class, %s", text, incomplete)
	case mechanism == clientauth.MechanismAWSIAM:
		text += " for " + clientauth.MechanismAWSIAM
	default:
		p.warnf("%s; authenticating with the remaining client properties only", text)
		return nil
	}
	return &exit.Error{Status: exit.Usage, Text: text, Advice: authAdvice(mechanism, strings.Join(classes, " "))}
}

func authAdvice(mechanism, classes string) string {
	switch {
	case mechanism == clientauth.MechanismAWSIAM || strings.Contains(classes, "amazon.msk."):
		return "remove the callback handler classes, and use sasl.mechanism=AWS_MSK_IAM and " +
			"sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;"
	case strings.Contains(classes, "google.cloud."):
		return "use sasl.mechanism=PLAIN, with the service account's email address as sasl.username and its " +
			"base64-encoded key file as sasl.password"
	}
	return "use PLAIN or SCRAM with sasl.username and sasl.password, or OAUTHBEARER with " + clientauth.SettingTokenEndpoint +
		" or " + clientauth.SettingOAuthToken
}
