package resourcetype

import "encoding/json"

// DecodeWant returns the result of NewWant with the attributes that fit into it. It skips all others, such as a
// template in place of a number.
func DecodeWant(name string, attributes json.RawMessage) any {
	want := NewWant(name)
	_ = json.Unmarshal(attributes, want) // it continues after a mismatch
	return want
}

// NewWant returns a pointer to an empty struct with all attributes that a step can have for a resource type, in its
// desired state or as the arguments of an action. It returns nil unless the type is built in.
func NewWant(name string) any {
	switch name {
	case "files":
		return new(FileWant)
	case "directories":
		return new(Directory)
	case "users":
		return new(User)
	case "groups":
		return new(GroupWant)
	case "repos":
		return new(RepositoryWant)
	case "packages":
		return new(Package)
	case "services":
		return new(Service)
	case "executables":
		return new(ExecutableArgs)
	case Playbooks:
		return new(PlaybookWant)
	}

	if d, ok := Get(name); ok {
		return d.New()
	}

	return nil
}

// FileWant is the desired state of a file.
type FileWant struct {
	// Ensure is "present" or "absent".
	Ensure string `json:"ensure"`
	// Content is the file's text. ContentBase64 is for binary files, and Digest is the SHA-256 of content that the agent
	// has stored. At most one of the three may be set.
	Content       *string `json:"content"`
	ContentBase64 *string `json:"contentBase64"`
	Digest        string  `json:"digest"`
	// Owner and Group are names or numbers, and Mode is octal. An empty value is not managed.
	Owner string `json:"owner"`
	Group string `json:"group"`
	Mode  string `json:"mode"`
	// KeepContent writes the content only if the file is missing.
	KeepContent bool `json:"keepContent"`
	// Validate is a program and its arguments that must accept new content before it is written. %s stands for the file to
	// check.
	Validate []string `json:"validate"`
}

// GroupWant is the desired state of a group.
type GroupWant struct {
	Group

	// Joining lists the members that may not exist yet. Creating them adds them to the group.
	Joining []string `json:"joining,omitzero"`
}

// RepositoryWant is the desired state of a repository.
type RepositoryWant struct {
	Repository

	// Ensure is "present" or "absent".
	Ensure string `json:"ensure"`
}

// ExecutableArgs are the arguments for running a program.
type ExecutableArgs struct {
	// Argv is the program and its arguments; there is no shell. The program is an absolute path, or a name that
	// is searched in sys.SearchPath. If Argv is empty, the id is the program.
	Argv []string `json:"argv"`
	// Cwd is the working directory, an absolute path; "" is the root.
	Cwd string `json:"cwd"`
	// Env is added to PATH, LC_ALL and HOME.
	Env map[string]string `json:"env"`
	// User is the user to run as; "" is the agent's own.
	User string `json:"user"`
	// Timeout is in seconds; 0 means only the order's timeout.
	Timeout float64 `json:"timeout"`
}

// playbookAttributes lets a struct embed a Playbook without hiding its field Playbook.
type playbookAttributes = Playbook

// PlaybookWant is the desired state of a playbook: its attributes, and what the planner adds about its tree.
type PlaybookWant struct {
	playbookAttributes
	Directory string `json:"directory"` // path of the tree
	Digest    string `json:"digest"`    // of the tree's manifest
}
