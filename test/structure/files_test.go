package structure

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"
)

// agent/sys gives new files their SELinux labels, and resolves their paths safely.
func TestCollectionsCreateFilesThroughPackageSys(t *testing.T) {
	creates := regexp.MustCompile(`^(atomicfile\.Write|(os|unix|syscall)\.` +
		`(Create|WriteFile|OpenFile|Mkdir(All|at)?|(Symlink|Link|Mknod|Mkfifo)(at)?|CopyFS))$`)
	exceptions := map[string]string{
		"archives/store.go":    "the agent's state",
		"archives/unpack.go":   "it opens a directory, and labels members with LabelNew",
		"firewall/firewall.go": "the agent's state",
		"git/remote.go":        "temporary credentials",
		"pkgmgr/run.go":        "a lock in /run",
		"playbooks/ansible.go": "the inputs of a run, in memory",
		"playbooks/record.go":  "the agent's state",
		"repos/apt.go":         "links in a temporary directory, for a trial run of apt",
		"system/sysctl.go":     "kernel parameters in /proc",
		"resourcetest":         "tests",
		"simulated":            "no real machine",
	}

	positions := token.NewFileSet()
	for _, file := range parseRepository(t, positions, "agent/resource") {
		name := strings.TrimPrefix(file.path, "agent/resource/")
		if strings.HasSuffix(name, "_test.go") || exceptions[name] != "" || exceptions[path.Dir(name)] != "" {
			continue
		}

		for node := range ast.Preorder(file.syntax) {
			selector, ok := node.(*ast.SelectorExpr)
			if !ok {
				continue
			}

			if pkg, ok := selector.X.(*ast.Ident); ok && creates.MatchString(pkg.Name+"."+selector.Sel.Name) {
				t.Errorf("%s: use a method of sys.Machine instead of %s.%s", positions.Position(node.Pos()), pkg, selector.Sel)
			}
		}
	}
}
