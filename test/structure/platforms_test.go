//go:build lab

package structure

import (
	"os"
	"testing"

	"golang.org/x/tools/go/packages"
)

// TestCommandLineCompilesForOtherSystems checks the types only, since a build for each system takes minutes.
func TestCommandLineCompilesForOtherSystems(t *testing.T) {
	for system, processor := range map[string]string{"darwin": "arm64", "windows": "amd64"} {
		loaded, err := packages.Load(&packages.Config{
			Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedSyntax |
				packages.NeedTypes | packages.NeedTypesSizes,
			Env: append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+processor),
		}, module+"cmd/muster")
		if err != nil || len(loaded) != 1 {
			t.Fatalf("%s: %d packages, %v", system, len(loaded), err)
		}

		for p := range packages.Postorder(loaded) {
			for _, err := range p.Errors {
				t.Errorf("%s: %v", system, err)
			}
		}
	}
}
