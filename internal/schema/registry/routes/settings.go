package routes

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

// ConfigUpdate is the request and response body of PUT /config. Its field for the compatibility
// level has a different name than in the response to GET. That name is accepted too, so that the
// result of a GET can be sent back.
type ConfigUpdate struct {
	Compatibility state.CompatibilityLevel `json:"compatibility,omitempty"`
	state.Config
}

// configBody is a ConfigUpdate with the names of the settings that are null, which removes them.
type configBody struct {
	ConfigUpdate
	unset []string
}

func (b *configBody) UnmarshalJSON(text []byte) error {
	var members map[string]json.RawMessage
	if err := cmp.Or(json.Unmarshal(text, &b.ConfigUpdate), json.Unmarshal(text, &members)); err != nil {
		return err
	}
	if level, ok := members["compatibility"]; ok {
		members["compatibilityLevel"] = level
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[state.Config]()) {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && string(members[name]) == "null" {
			b.unset = append(b.unset, name)
		}
	}
	return nil
}

// ModeBody is the request body of PUT /mode, and the response body of GET, PUT and DELETE.
type ModeBody struct {
	Mode state.Mode `json:"mode"`
}

func getConfig(r *request) ([]byte, error) {
	return jsonResponse(read(r, false, func(v state.UserView) (state.Config, error) {
		return v.Config(r.subject(), r.wantsInherited())
	}))
}

// wantsInherited reports whether the request asks for the effective settings, including inherited
// ones. A client whose URL names a context treats that context as the whole registry, which always
// has settings.
func (r *request) wantsInherited() bool { return r.flag("defaultToGlobal") || len(r.variables) == 0 }

func setConfig(r *request) ([]byte, error) {
	body := decode[configBody](r, state.UserView.AuthorizeSetConfig)
	body.Level = cmp.Or(body.Compatibility, body.Level)
	result, err := r.write(state.Change{Kind: state.ChangeSetConfig, Config: body.Config, Unset: body.unset})
	set := ConfigUpdate{result.Config.Level, result.Config}
	set.Level = ""
	return jsonResponse(set, err)
}

func deleteConfig(r *request) ([]byte, error) {
	result, err := r.write(state.Change{Kind: state.ChangeDeleteConfig})
	return jsonResponse(result.Config, err)
}

func getMode(r *request) ([]byte, error) {
	mode, err := read(r, false, func(v state.UserView) (state.Mode, error) { return v.Mode(r.subject(), r.wantsInherited()) })
	return jsonResponse(ModeBody{mode}, err)
}

func setMode(r *request) ([]byte, error) {
	body := decode[ModeBody](r, state.UserView.AuthorizeSetMode)
	result, err := r.write(state.Change{Kind: state.ChangeSetMode, Mode: body.Mode, Force: r.flag("force")})
	return jsonResponse(ModeBody{result.Mode}, err)
}

func deleteMode(r *request) ([]byte, error) {
	result, err := r.write(state.Change{Kind: state.ChangeDeleteMode})
	return jsonResponse(ModeBody{result.Mode}, err)
}
