package session

import (
	"io"
	"strconv"
	"strings"
)

// SFTPArgument follows Command in the arguments of the process that calls ServeSFTP.
const SFTPArgument = "sftp"

// The SFTP server is the agent's own binary, started by the account's shell with these descriptors.
const (
	sftpCommand = "exec " + inheritedBinary + " " + Command + " " + SFTPArgument
	sftpInput   = 4
	sftpOutput  = 5
)

// copySFTP forwards SFTP packets from the client to the server until an error occurs. It records each request that
// reads or changes a path before forwarding it. This happens outside the SFTP server, because the session's account
// controls that process and could suppress the records.
func copySFTP(to io.Writer, from io.Reader, record func(format string, args ...any) error) error {
	events := &sftpEvents{paths: map[string]string{}}
	for {
		packet, err := readSFTPPacket(from)
		if err != nil {
			return err
		}

		if event := events.describe(packet[4:]); event != "" {
			if err := record("sftp: %s", event); err != nil {
				return err
			}
		}

		if _, err := to.Write(packet); err != nil {
			return err
		}
	}
}

// sftpEvents describes SFTP requests for the recording. It knows the handles without reading the responses, because the
// server numbers them by counting the requests to open something.
type sftpEvents struct {
	opens int
	paths map[string]string // by handle; each path is also in the recording, whose limit bounds their size
}

// describe describes an SFTP request that reads or changes a path, and returns "" for other packets.
func (e *sftpEvents) describe(packet []byte) string {
	r := &sftpRequest{rest: packet}
	kind := r.take(1)[0]
	r.uint32() // the request's id
	first := r.string()
	if kind == sftpOpen || kind == sftpOpenDir {
		e.opens++
		e.paths[strconv.Itoa(e.opens)] = first
	}

	switch kind {
	case sftpOpen:
		const readOnly = 1
		if r.uint32() == readOnly {
			return "read " + first
		}

		return "write " + first
	case sftpClose:
		delete(e.paths, first)
	case sftpSetstat:
		return "change attributes of " + first
	case sftpFsetstat:
		return "change attributes of " + e.paths[first]
	case sftpOpenDir:
		return "list " + first
	case sftpRemove, sftpRmdir:
		return "delete " + first
	case sftpMkdir:
		return "create directory " + first
	case sftpRename:
		return "rename " + first + " to " + r.string()
	case sftpSymlink: // OpenSSH sends the target first
		return "link " + r.string() + " to " + first
	case sftpExtended:
		return e.describeExtension(first, r)
	}

	return ""
}

func (e *sftpEvents) describeExtension(extension string, r *sftpRequest) string {
	first := r.string()
	switch extension {
	case "fsync@openssh.com":
		return ""
	case "lsetstat@openssh.com":
		return "change attributes of " + first
	case "copy-data":
		r.offset()
		r.offset() // the size
		return "copy " + e.paths[first] + " to " + e.paths[r.string()]
	}

	return strings.TrimSpace(strings.TrimSuffix(extension, "@openssh.com") + " " + first + " " + r.string())
}
