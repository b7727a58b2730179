package output

import (
	"encoding/json"
	"fmt"
	"slices"
	"text/template/parse"

	template "github.com/DataDog/datadog-agent/pkg/template/text"
)

// numberMethods are those of json.Number, as in {{if gt .lag.Int64 100}}. This copy of
// text/template calls no methods, which lets the linker drop unused ones, so they become functions.
var numberMethods = []string{"Int64", "Float64", "String"}

// parseTemplate reads the TEMPLATE of -o go=TEMPLATE.
func parseTemplate(text string) (*template.Template, error) {
	t, err := template.New("-o").Option("missingkey=error").Funcs(template.FuncMap{"method": method}).Parse(text)
	if err != nil {
		return nil, err
	}
	for _, defined := range t.Templates() {
		withoutMethods(defined.Root)
	}
	return t, nil
}

// method is of.name: a method of a number, or else a key of an object.
func method(name string, of any) (any, error) {
	switch of := of.(type) {
	case json.Number:
		switch name {
		case "Int64":
			return of.Int64()
		case "Float64":
			return of.Float64()
		}
		return of.String(), nil
	case map[string]any:
		if value, ok := of[name]; ok {
			return value, nil
		}
	}
	return nil, fmt.Errorf("%v has no %s", of, name)
}

// withoutMethods turns each x.Int64 in a tree into (method "Int64" x).
func withoutMethods(node parse.Node) {
	switch n := node.(type) {
	case *parse.ListNode:
		for i := 0; n != nil && i < len(n.Nodes); i++ {
			withoutMethods(n.Nodes[i])
		}
	case *parse.PipeNode:
		for i := 0; n != nil && i < len(n.Cmds); i++ {
			for j, arg := range n.Cmds[i].Args {
				withoutMethods(arg)
				n.Cmds[i].Args[j] = asCall(arg)
			}
		}
	case *parse.BranchNode:
		withoutMethods(n.Pipe)
		withoutMethods(n.List)
		withoutMethods(n.ElseList)
	case *parse.IfNode:
		withoutMethods(&n.BranchNode)
	case *parse.RangeNode:
		withoutMethods(&n.BranchNode)
	case *parse.WithNode:
		withoutMethods(&n.BranchNode)
	case *parse.ActionNode:
		withoutMethods(n.Pipe)
	case *parse.TemplateNode:
		withoutMethods(n.Pipe)
	case *parse.ChainNode:
		withoutMethods(n.Node)
	}
}

// asCall returns an argument that ends in one of numberMethods as a call, and others as they are.
func asCall(arg parse.Node) parse.Node {
	var names *[]string
	var rest parse.Node // what remains when the method is the only name
	switch n := arg.(type) {
	case *parse.FieldNode:
		names, rest = &n.Ident, &parse.DotNode{Pos: n.Pos}
	case *parse.ChainNode:
		names, rest = &n.Field, n.Node
	case *parse.VariableNode:
		names = &n.Ident
	default:
		return arg
	}
	last := len(*names) - 1
	name := (*names)[last]
	if !slices.Contains(numberMethods, name) {
		return arg
	}
	*names = (*names)[:last]
	if last == 0 {
		arg = rest
	}
	quoted := &parse.StringNode{Quoted: `"` + name + `"`, Text: name}
	call := &parse.CommandNode{Args: []parse.Node{parse.NewIdentifier("method"), quoted, arg}}
	return &parse.PipeNode{Cmds: []*parse.CommandNode{call}}
}
