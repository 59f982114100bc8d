// Steps through each scenario on the page: a message diagram with one column per step, and the
// fields of all members after the current step. `steps.py` defines the scene.
const [TOP, LANE, MIN_COLUMN] = [22, 26, 20]; // in pixels
const GAP = 7; // between a message that does not arrive and its receiver

const VIEW = `
  <div class="diagram"><div class="names"></div><div class="lanes"></div></div>
  ${CONTROLS}
  <div class="step" aria-live="polite"></div>
  <div class="fields"></div>`;
const LEGEND = `<span class="legend">● step &nbsp; ◆ decision or reply &nbsp; ■ crash &nbsp;
  <span class="lost">× lost message</span></span>`;

const tag = (name, text) => (text ? `<${name}>${escape(text)}</${name}>` : "");

class StepPlayer extends Player {
  constructor(root) {
    super(root, VIEW);
    const { members, frames, marks } = this.scene;
    this.last = frames.length - 1;
    this.scrub.max = Math.max(1, this.last);
    this.scrub.ariaLabel = "Step";
    this.element.tabIndex = -1; // so that the arrow keys work after any click
    this.clock.insertAdjacentHTML("beforebegin", LEGEND);
    [this.names, this.lanes, this.caption, this.fields] = this.find(".names", ".lanes", ".step", ".fields");
    this.names.innerHTML = members.map((name) => tag("div", name)).join("");
    this.names.style.cssText = `padding-top: ${TOP}px; line-height: ${LANE}px`;
    this.lanes.innerHTML = this.diagram();
    this.lanes.firstChild.onclick = (event) => {
      const box = event.currentTarget.getBoundingClientRect();
      this.go(Math.floor(((event.clientX - box.left) / box.width) * (this.last + 2)));
    };
    root.querySelectorAll(".marks li").forEach((item, index) => {
      item.innerHTML = `<button type="button">${escape(item.textContent)}</button>`;
      item.firstChild.onclick = () => {
        this.go(marks[index].step);
        this.element.focus({ preventScroll: true });
      };
    });
    for (const part of root.querySelectorAll("details")) part.open = false;
    root.querySelector(".static").before(this.element);
    this.show();
  }

  go(step) {
    this.jump(step / this.scrub.max);
  }

  pause() {
    this.place = this.current() / this.scrub.max;
    super.pause();
  }

  current() {
    return Math.round(this.place * this.last);
  }

  stops() {
    return this.scene.frames.map((_, step) => step / this.scrub.max);
  }

  // The diagram has a spare column for the messages of the last step.
  x(step) {
    return `${(100 * (step + 0.5)) / (this.last + 2)}%`;
  }

  y(member) {
    return TOP + LANE * (this.scene.members.indexOf(member) + 0.5);
  }

  line(kind, from, y1, to, y2) {
    return `<line class="${kind}" x1="${this.x(from)}" y1="${y1}" x2="${this.x(to)}" y2="${y2}"/>`;
  }

  text(kind, step, y, text) {
    return `<text class="${kind}" x="${this.x(step)}" y="${y}">${text}</text>`;
  }

  diagram() {
    const { members, frames, messages, marks } = this.scene;
    const lanes = members.map((name) => this.line("lane", 0, this.y(name), this.last + 1, this.y(name)));
    const steps = frames.map(({ member, title, outcomes, crashes, down }, step) => {
      const symbol = crashes ? "■" : outcomes.length ? "◆" : "●";
      const parts = [
        ...down.map((name) => this.line("outage", step, this.y(name), step + 1, this.y(name))),
        ...(member ? [member] : members).map((name) => this.text("event", step, this.y(name), symbol)),
        this.last < 30 || step % 5 === 0 ? this.text("number", step, TOP / 2, step) : "",
      ];
      return `<g data-from="${step}" data-to="${step}">${tag("title", title)}${parts.join("")}</g>`;
    });
    const rings = marks
      .filter(({ member }) => member)
      .map(({ step, member }) => `<circle class="ring" cx="${this.x(step)}" cy="${this.y(member)}" r="10"/>`);
    const size = `height: ${TOP + LANE * members.length + 2}px; min-width: ${MIN_COLUMN * frames.length}px`;
    return `<svg role="img" aria-label="Message diagram" style="${size}">
      <rect class="cursor" width="${this.x(0.5)}" height="100%" rx="4"/>
      ${[...lanes, ...messages.flatMap((message) => this.paths(message)), ...steps, ...rings].join("")}</svg>`;
  }

  // One line per delivery. Without any, the line ends short of the receiver.
  paths({ sender, to, text, sent, arrivals, lost }) {
    const [y1, y2] = [this.y(sender), this.y(to)];
    const group = (kind, end, shapes) =>
      `<g class="${kind}" data-from="${sent}" data-to="${end}">${tag("title", `${text} to ${to}`)}${shapes}</g>`;
    if (arrivals.length) return arrivals.map((step) => group("delivered", step, this.line("", sent, y1, step, y2)));
    const [end, y] = [sent + 0.5, y2 > y1 ? y2 - GAP : y2 + GAP];
    return group(lost ? "lost" : "pending", sent, this.line("", sent, y1, end, y) + this.text("", end, y, lost ? "×" : ""));
  }

  draw() {
    const step = this.current();
    if (step === this.shown) return;
    this.shown = step;
    const { title, at_s } = this.scene.frames[step];
    this.clock.textContent = `step ${step} of ${this.last}, at ${at_s.toFixed(3)} s`;
    this.scrub.setAttribute("aria-valuetext", `${step}. ${title}`);
    for (const group of this.lanes.querySelectorAll("g")) {
      const [from, to] = [group.dataset.from, group.dataset.to].map(Number);
      group.classList.toggle("future", from > step);
      group.classList.toggle("current", from === step || to === step);
    }
    this.lanes.querySelector(".cursor").setAttribute("x", this.x(step - 0.5));
    this.caption.innerHTML = this.description(step);
    this.fields.innerHTML = this.table(step);
    this.reveal(this.lanes, ".cursor");
    this.reveal(this.fields, ".changed");
  }

  // Unlike scrollIntoView, this leaves the notebook where it is.
  reveal(pane, selector) {
    const [outer, inner] = [pane, pane.querySelector(selector)].map((it) => it?.getBoundingClientRect());
    if (!inner) return;
    const left = pane.querySelector("th")?.getBoundingClientRect().right ?? outer.left; // the names stay in place
    if (inner.left < left || inner.right > outer.right) pane.scrollLeft += inner.left - Math.max(left, outer.left + outer.width / 3);
    if (inner.top < outer.top + LANE || inner.bottom > outer.bottom) pane.scrollTop += inner.top - outer.top - 2 * LANE;
  }

  description(step) {
    const { title, outcomes, notes } = this.scene.frames[step];
    const marked = this.scene.marks.filter((mark) => mark.step === step).map(({ text }) => text);
    const receivers = new Map();
    for (const { sender, to, text, sent, arrivals, lost } of this.scene.messages) {
      if (sent !== step) continue;
      const fate = arrivals.length ? `arrives in step ${arrivals.join(", ")}` : lost ? "lost" : "in flight";
      const sends = `${sender} sends ${text} to `;
      if (!receivers.has(sends)) receivers.set(sends, []);
      receivers.get(sends).push(`<span class="${lost ? "lost" : ""}">${escape(to)} (${fate})</span>`);
    }
    const lines = [
      tag("strong", `${step}. ${title}`),
      ...marked.map((text) => tag("mark", text)),
      ...outcomes.filter((text) => !marked.includes(text)).map(escape),
      ...[...receivers].map(([sends, fates]) => escape(sends) + fates.join(", ")),
      ...notes.map(escape),
    ];
    return lines.map((line) => `<div>${line}</div>`).join("");
  }

  table(step) {
    const { members, frames, fields } = this.scene;
    const { changes, down } = frames[step];
    const latest = new Map();
    for (const frame of frames.slice(0, step + 1)) {
      for (const change of frame.changes) latest.set(`${change[0]} ${change[1]}`, change);
    }
    const cell = (member, field) => {
      const change = latest.get(`${member} ${field}`);
      if (!change) return "<td></td>";
      const [, , prefix, removed, added, suffix] = change;
      if (step === 0 || !changes.includes(change)) {
        return `<td class="${down.includes(member) ? "down" : ""}">${escape(prefix + added + suffix)}</td>`;
      }
      return `<td class="changed">${escape(prefix)}${tag("del", removed)}${tag("ins", added)}${escape(suffix)}</td>`;
    };
    const heads = members.map((name) => tag("th", down.includes(name) ? `${name} (down)` : name));
    const rows = fields.map((field) => `<tr>${tag("th", field)}${members.map((name) => cell(name, field)).join("")}</tr>`);
    const width = Math.min(28, Math.max(4, ...fields.map((field) => field.length))) + 3;
    return `<table style="min-width: ${width + 14 * members.length}ch">
      <thead><tr><th style="width: ${width}ch"></th>${heads.join("")}</tr></thead><tbody>${rows.join("")}</tbody></table>`;
  }
}

// A notebook removes the style from an output that it does not trust. That one stays static.
for (const root of document.querySelectorAll(".raycons-steps[data-scene]:has(> style)")) {
  root.player ??= new StepPlayer(root);
}
