package page

import (
	"embed"
	"fmt"
	"hash/crc32"
	"html/template"
	"net/http"
	"strings"
	"sync"
)

//go:embed assets
var assets embed.FS

var (
	//go:embed page.html
	pageSource string
	//go:embed components.html
	componentsSource string
)

var templates = sync.OnceValue(func() *template.Template {
	t := template.New("page").Funcs(template.FuncMap{
		"cell": cellOf, "prose": proseOf, "visible": EscapeControlChars, "icon": icon,
		"actions": (*Page).actions, "query": (*Page).queryForm, "blocks": (*Page).shownBlocks,
	})
	return template.Must(t.Parse(pageSource + componentsSource))
})

// AssetsHandler serves the files below /assets/. Browsers revalidate each file at every use, and
// download it only if it has changed.
func AssetsHandler() http.Handler {
	files := http.FileServerFS(assets)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if data, err := assets.ReadFile(strings.TrimPrefix(r.URL.Path, "/")); err == nil {
			w.Header().Set("ETag", fmt.Sprintf(`"%x"`, crc32.ChecksumIEEE(data)))
			w.Header().Set("Cache-Control", "no-cache")
		}
		files.ServeHTTP(w, r)
	})
}
