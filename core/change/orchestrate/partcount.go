package orchestrate

import "github.com/muster-hq/muster/fsm/model"

// maxParts limits the parts of an application, apart from its files and parameters, which have their own limits.
const maxParts = 10_000

// CheckPartCount refuses an application with too many parts. The size of a commit limits them too, but only after a
// validation whose time grows with the square of their number.
func CheckPartCount(doc *model.Application) error {
	count := len(doc.Packages) + len(doc.Services) + len(doc.Directories) + len(doc.Trees) + len(doc.Users) +
		len(doc.Groups) + len(doc.Repositories) + len(doc.Handlers)
	if count > maxParts {
		return model.Errorf(model.TooLarge,
			"the application has more than %d handlers and resources other than files: split it", maxParts)
	}

	return nil
}
