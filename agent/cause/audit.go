package cause

import (
	"encoding/hex"
	"fmt"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// write is a system call in the audit log that changed a file.
type write struct {
	at            time.Time
	path, program string
	pid, uid      string
	user          string // the number of the user who logged in
}

// parseAudit returns the successful system calls in an auditd log that created, deleted or modified a file. An event
// consists of a SYSCALL record followed by CWD and PATH records with the same "msg" id. Only the kernel writes these
// types of records, so users cannot forge them.
func parseAudit(text string) (writes []write) {
	var call map[string]string
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "\x1d") // auditd's translations follow
		f := map[string]string{}
		for word := range strings.FieldsSeq(line) {
			if key, value, _ := strings.Cut(word, "="); f[key] == "" { // a user's text comes after the kernel's fields
				f[key] = value
			}
		}

		switch {
		case f["type"] == "SYSCALL":
			call = f
		case call["success"] != "yes" || call["msg"] != f["msg"]: // the call failed, or the record is from another event
		case f["type"] == "CWD":
			call["cwd"] = f["cwd"]
		case f["type"] == "PATH" &&
			(f["nametype"] == "CREATE" || f["nametype"] == "DELETE" || (f["nametype"] == "NORMAL" && modifies(call))):
			var seconds, milliseconds int64
			if _, err := fmt.Sscanf(f["msg"], "audit(%d.%d:", &seconds, &milliseconds); err != nil {
				continue
			}

			writes = append(writes, write{
				at:      time.UnixMilli(seconds*1000 + milliseconds),
				path:    resolve(auditText(call["cwd"]), auditText(f["name"])),
				program: auditText(call["exe"]),
				pid:     call["pid"],
				uid:     call["uid"],
				user:    call["auid"],
			})
		}
	}

	return writes
}

// modifies reports whether a system call of amd64 or arm64 opens a file for writing, truncates it or changes its
// attributes.
func modifies(call map[string]string) bool {
	const amd64, arm64 = "c000003e/", "c00000b7/"
	writable := func(argument string) bool {
		flags, _ := strconv.ParseUint(call[argument], 16, 64) // 0 is O_RDONLY
		return flags&syscall.O_ACCMODE != syscall.O_RDONLY
	}

	switch call["arch"] + "/" + call["syscall"] {
	case amd64 + "2": // open
		return writable("a1")
	case amd64 + "257", arm64 + "56": // openat
		return writable("a2")
	case amd64 + "76", arm64 + "45", // truncate
		amd64 + "90", amd64 + "268", arm64 + "53", // chmod
		amd64 + "92", amd64 + "94", amd64 + "260", arm64 + "54": // chown
		return true
	}

	return false
}

// auditText decodes a value, which is quoted, or hexadecimal if it has unusual characters.
func auditText(value string) string {
	if data, err := hex.DecodeString(value); err == nil {
		return string(data)
	}

	return strings.Trim(value, `"`)
}

// resolve returns the absolute path of a name in a working directory.
func resolve(dir, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}

	return path.Join(dir, name)
}
