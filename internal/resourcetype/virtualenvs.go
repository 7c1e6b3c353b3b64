package resourcetype

import (
	"path"
	"strings"
	"unicode"
)

// Virtualenvs is the name of the resource type of Virtualenv.
const Virtualenvs = "virtualenvs"

// Virtualenv is a Python virtual environment with packages that pip installs.
type Virtualenv struct {
	// Ensure is whether the virtualenv exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent" exposed:"true"`
	// Path is the virtualenv's directory. Keep nothing else in it, because every change replaces the whole directory.
	Path string `json:"path" id:"true"`
	// Owner is the user who owns the files and runs pip. The default is root.
	Owner string `json:"owner,omitempty" exposed:"true"`
	// Requirements is the absolute path of a requirements file on the host.
	Requirements string `json:"requirements,omitempty" exposed:"true"`
	// Packages is a list of additional requirements, such as gunicorn==23.0.0.
	Packages []string `json:"packages,omitempty" exposed:"true"`
	// Python is the interpreter's name or absolute path. The default is python3.
	Python string `json:"python,omitempty" exposed:"true"`
	// SystemPackages is whether the virtualenv can also import the system's Python packages.
	SystemPackages bool `json:"systemPackages,omitempty" exposed:"true"`
	// Environment is a set of variables for pip, such as PIP_INDEX_URL. It is the only attribute that can read secrets.
	Environment map[string]string `json:"environment,omitempty"`
}

func virtualenvs() Definition {
	return Definition{
		Name: Virtualenvs,
		Noun: "virtualenv",
		New:  func() Attributes { return new(Virtualenv) },
		Example: `{"path": "/opt/shop", "owner": "shop", "requirements": "/srv/shop/requirements.txt", ` +
			`"packages": ["gunicorn==23.0.0"]}`,
	}
}

// ID returns the path.
func (v *Virtualenv) ID(string) string { return v.Path }

// Validate implements Attributes. It rejects packages that pip could mistake for options, and inputs that a rebuild
// would delete.
func (v *Virtualenv) Validate(string) error {
	if err := checkPath("path", v.Path); err != nil {
		return err
	}

	if err := v.checkInput("requirements", v.Requirements); err != nil {
		return err
	}

	// Even a dry run asks the interpreter for its version, so it must not be just any program.
	if v.Python != "" && !matchesWhole(`(python|pypy)[\d.]*t?`, path.Base(v.Python)) {
		return about("python").errorf("python must name an interpreter, such as python3.12 or /opt/python/bin/python3")
	}

	if strings.Contains(v.Python, "/") {
		if err := v.checkInput("python", v.Python); err != nil {
			return err
		}
	}

	for _, requirement := range v.Packages {
		text := strings.TrimSpace(requirement)
		if text == "" || text[0] == '-' || strings.ContainsFunc(requirement, unicode.IsControl) {
			return about("packages").errorf("each item of packages must be one requirement, such as gunicorn==23.0.0: " +
				"put options in environment or in the requirements file")
		}
	}

	return checkVariables(v.Environment)
}

// checkInput checks the optional path of a file that the virtualenv is built from.
func (v *Virtualenv) checkInput(attribute, name string) error {
	if name == "" {
		return nil
	}

	if strings.HasPrefix(name, v.Path+"/") {
		return about(attribute, "path").errorf(
			"%s is inside the virtualenv, so a rebuild would delete it: choose another path for the virtualenv", attribute)
	}

	return checkPath(attribute, name)
}
