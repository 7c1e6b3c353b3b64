package model

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// Templated is the common part of the rows of applications, platforms and distributions. It contains the state of files
// and parameters by name; the files and parameters themselves are in the row's document.
type Templated struct {
	Object
	Lock
	Thumb      string               `json:"thumb,omitempty"` // digest of the picture
	Files      map[string]FileState `json:"files,omitempty"`
	LastFile   int                  `json:"lastFile,omitempty"` // the highest number that a file has had
	Parameters map[string]FileState `json:"parameters,omitempty"`

	// Stamp is like SettingRow.Stamp, for the secret defaults and the passwords in the document.
	Stamp string `json:"stamp,omitempty"`
}

// FileID returns the id of a file. It is derived, so that a clone and every attempt of a transaction store the same
// pages.
func (t *Templated) FileID(name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%d", t.ID, t.Files[name].Number))
	return fmt.Sprintf("%X", sum[:16])
}

// State returns the common part.
func (t *Templated) State() *Templated { return t }

// TemplatedRow is implemented by *ApplicationRow, *PlatformRow and *DistributionRow.
type TemplatedRow interface {
	// Table names the table, and the type in messages.
	Table() string
	Key() string
	Ranges() []string
	Parent() (table, key string)
	Base() *Object
	State() *Templated
	// FileList and ParameterList return the lists of the document, which can be replaced.
	FileList() *[]File
	ParameterList() *[]Parameter
	// Check validates the document. It returns Invalid with one message per mistake.
	Check() error
}

// ParameterFor returns a parameter by its key, or nil.
func ParameterFor(row TemplatedRow, key string) *Parameter {
	return find(*row.ParameterList(), func(p *Parameter) bool { return p.Key == key })
}

// FileNamed returns a file by name, or nil.
func FileNamed(row TemplatedRow, name string) *File {
	return find(*row.FileList(), func(f *File) bool { return f.Name == name })
}

// TemplatesOf returns the files that are rendered if they are text, including those in trees.
func TemplatesOf(row TemplatedRow) []*File {
	if a, ok := row.(*ApplicationRow); ok {
		return slices.DeleteFunc(a.Document.AllFiles(), (*File).Verbatim)
	}

	return appendPointers(nil, *row.FileList())
}

// FileList returns the list of files of the document.
func (a *ApplicationRow) FileList() *[]File { return &a.Document.Files }

// ParameterList returns the list of parameters of the document.
func (a *ApplicationRow) ParameterList() *[]Parameter { return &a.Document.Parameters }

// Check validates the document.
func (a *ApplicationRow) Check() error { return a.Document.Validate() }

// clearParts removes the fields of files and parameters that only the server sets.
func clearParts(files []File, parameters []Parameter) {
	for i := range files {
		files[i].UUID = ""
		files[i].Version = 0
		files[i].drop("uuid", "version")
	}

	for i := range parameters {
		parameters[i].UUID = ""
		parameters[i].Version = 0
		parameters[i].drop("uuid")
	}
}

// checkLists validates the parts of a platform or distribution, whose files have no path.
func (c *checker) checkLists(files []File, parameters []Parameter) {
	for i := range files {
		item := ItemPath("files", i)
		c.checkAt(item+".name", CheckName("file", files[i].Name))
		c.unique(item+".name", "file name", files[i].Name)
		c.within(item, func() { c.delimiter(&files[i]) })
		declared := declaredFields(&files[i])
		for _, field := range strings.Fields("when each content verbatim ensure keepContent validate place") {
			if declared[field] != nil || untypedField(&files[i]) == field {
				c.failField(item+"."+field, "only the files of applications have this field: remove it")
			}
		}
	}

	c.parameters(parameters)
}

// delimiter refuses an incomplete delimiter.
func (c *checker) delimiter(f *File) {
	if d := f.Delimiter; d != nil && (d.Start == "") != (d.End == "") {
		c.failAt("delimiter", "file %q: delimiter needs both start and end: set both, or omit it to use ${ and }", f.Name)
	}
}

func (c *checker) err() error {
	if len(c.messages) == 0 {
		return nil
	}

	return &Error{Code: Invalid, Messages: c.messages, Paths: c.paths}
}
