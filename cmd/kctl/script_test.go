package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){
		"kctl":       func() { os.Exit(runMain()) },
		"kctl-typed": func() { os.Exit(runTyped()) },
	})
}

// TestScripts runs testdata/script/*.txt, each against a broker of its own. With
// KCTL_TEST_BOOTSTRAP they run against that cluster instead, for example Apache Kafka. Only the
// lines with the condition [karst] are specific to Karst.
func TestScripts(t *testing.T) {
	testkit.Slow(t)
	elsewhere := os.Getenv("KCTL_TEST_BOOTSTRAP")
	testscript.Run(t, testscript.Params{
		Dir: "testdata/script",
		Setup: func(env *testscript.Env) error {
			bootstrap := elsewhere
			if bootstrap == "" {
				bootstrap = strings.Join(karsttest.Start(env.T().(testing.TB), karsttest.Setting("num.partitions", "1")).Bootstrap(), ",")
			}
			env.Setenv("KCTL_BOOTSTRAP_SERVER", bootstrap)
			env.Setenv("KCTL_TIMEOUT", "20s")
			// The cluster may be reused, so topic names must be unique.
			env.Setenv("T", "kctl-"+filepath.Base(env.WorkDir)+"-"+time.Now().Format("150405.000"))
			return nil
		},
		Condition: func(cond string) (bool, error) { return cond == "karst" && elsewhere == "", nil },
	})
}
