// Runs in each page before its own scripts. It finds things as a user does: by their visible text.
(() => {
  const CONTROLS = "a, button, summary, label, input, [role=tab], [role=option], [role=menuitem]";
  const FIELDS = "input, textarea, select, [contenteditable=true]";
  const squeeze = (text) => (text ?? "").replace(/\s+/g, " ").trim();
  const shadows = () => [...document.querySelectorAll("div")].flatMap((element) => element.shadowRoot ?? []);

  let pending = 0;
  let activity = 0;
  const plainFetch = window.fetch;
  window.fetch = (address, options) => {
    if (/\/events|[?&]wait=/.test(address)) return plainFetch(address, options);
    pending++;
    const record = (response) => {
      if ([400, 403, 404].includes(response.status)) probe.refusals.push(`${response.status} ${address}`);
      return response;
    };
    return plainFetch(address, options).then(record).finally(() => {
      pending--;
      activity++;
    });
  };
  new MutationObserver(() => activity++).observe(document, { childList: true, subtree: true });
  addEventListener("securitypolicyviolation", (event) => {
    console.error(`policy violation: ${event.violatedDirective} ${event.blockedURI} ${event.sourceFile}`);
  });
  window.alert = (text) => console.error(`a script ran: alert(${text})`);

  function names(element) {
    const labels = [...(element.labels ?? [])].map((label) => label.innerText);
    return [element.ariaLabel, element.placeholder, element.innerText, ...labels].map(squeeze);
  }

  function find(kinds, name) {
    const selector = name.startsWith("css:") && name.slice(4);
    const modal = [...document.querySelectorAll(":modal")].at(-1);
    const visible = [document, ...shadows()]
      .flatMap((root) => [...root.querySelectorAll(selector || kinds)])
      .filter((element) => element.checkVisibility())
      .filter((element) => !modal || modal.contains(element.getRootNode().host ?? element));
    const named = (matches) => visible.findLast((element) => names(element).some(matches));
    const found = selector ? visible[0] : (named((text) => text === name) ?? named((text) => text.startsWith(name)));
    return found?.matches(":disabled, [aria-disabled=true]") ? undefined : found;
  }

  /** Hands the command lines of the screen to the test, which checks them. */
  async function reportCommands() {
    const lines = [...document.querySelectorAll(".command code")].map((code) => code.textContent);
    const { page } = await probe.module("parts/page.js").catch(() => ({}));
    for (const line of [...lines, page?.value.command]) if (line?.startsWith("muster ")) console.debug(line);
  }

  window.probe = {
    refusals: [],
    module: async (name) => import(new URL(name, location.origin + document.body.dataset.main)),
    field: (name) => find(FIELDS, name),

    text() {
      const editors = shadows().flatMap((root) => [...root.children]);
      return squeeze([document.body, ...editors].map((element) => element.innerText).join(" "));
    },

    // Finding and clicking are one step, so a live update cannot move the control in between.
    click(name) {
      const control = find(CONTROLS, name);
      if (!control) return false;
      const reachable = () => {
        const box = control.getClientRects()[0];
        const top = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
        return control.contains(top) || top?.closest("label")?.control === control;
      };
      if (!reachable()) control.scrollIntoView({ block: "center", inline: "nearest" });
      if (!reachable()) return false;
      reportCommands();
      control.focus({ preventScroll: true });
      control.click();
      return true;
    },

    prepare(name, text) {
      const field = find(FIELDS, name);
      if (!field) return false;
      field.focus();
      if (field.isContentEditable) {
        field.dispatchEvent(new KeyboardEvent("keydown", { key: "a", ctrlKey: true, bubbles: true }));
      } else if (field.options) {
        const option = [...field.options].find((option) => squeeze(option.text).startsWith(text));
        if (!option) return false;
        option.selected = true;
        for (const type of ["input", "change"]) field.dispatchEvent(new Event(type, { bubbles: true }));
      } else {
        field.select();
      }
      return true;
    },

    visit(address) {
      history.pushState(null, "", address);
      dispatchEvent(new PopStateEvent("popstate"));
    },

    async settled() {
      const before = activity;
      await new Promise(requestAnimationFrame);
      await new Promise((resolve) => setTimeout(resolve, 60));
      await reportCommands();
      return pending === 0 && activity === before && document.querySelector("h1");
    },

    async axe(theme) {
      const rules = theme === "dark" ? { runOnly: ["color-contrast", "link-in-text-block"] } : {};
      const { violations } = await axe.run({ ...rules, preload: false, resultTypes: ["violations"] });
      return violations
        .flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html.slice(0, 160)} ${node.failureSummary}`))
        .map(squeeze)
        .join("\n");
    },
  };
})();
