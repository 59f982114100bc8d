// The controls to play, pause, scrub and step. They move `place` from 0 to 1 in `scene.seconds`.
// A subclass lists the places to step to in `stops`, and shows the current one in `draw`.
const ESCAPES = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };
const escape = (words) => words.replace(/[&<>"]/g, (letter) => ESCAPES[letter]);

const CONTROLS = `
  <input type="range" class="scrub" min="0" max="1000" value="0" aria-label="Time">
  <div class="controls">
    <button type="button" class="play">Play</button>
    <button type="button" class="back" aria-label="Step back">‹</button>
    <button type="button" class="next" aria-label="Step forward">›</button>
    <select aria-label="Speed">
      <option value="0.25">¼ ×</option><option value="0.5">½ ×</option>
      <option value="1" selected>1 ×</option><option value="2">2 ×</option>
      <option value="4">4 ×</option>
    </select>
    <output aria-live="off"></output>
  </div>`;

class Player {
  constructor(root, view) {
    // A page that was saved from a browser contains an old player, which does not work.
    for (const old of root.querySelectorAll(".player, .now")) old.remove();
    this.scene = JSON.parse(root.dataset.scene);
    this.place = 0;
    this.isPlaying = false;
    this.element = document.createElement("div");
    this.element.className = "player";
    this.element.innerHTML = view;
    [this.button, this.scrub, this.speed, this.clock] = this.find(".play", ".scrub", "select", "output");
    const [back, next] = this.find(".back", ".next");
    this.button.onclick = () => (this.isPlaying ? this.pause() : this.play());
    back.onclick = () => this.step(-1);
    next.onclick = () => this.step(1);
    this.scrub.oninput = () => this.jump(this.scrub.value / this.scrub.max);
    // On a page of its own, the keys work at once. In a notebook, they do after a click on the player.
    root.tabIndex = -1;
    (root.matches("body > :only-child") ? document : root).onkeydown = (event) => {
      const vertical = event.target === this.scrub ? { ArrowDown: -1, ArrowUp: 1 } : {};
      const direction = { ArrowLeft: -1, ArrowRight: 1, ...vertical }[event.key];
      if (!direction || event.altKey || event.metaKey || event.target === this.speed) return;
      event.preventDefault();
      this.step(direction, event.shiftKey); // from event to event, not by pixels
    };
  }

  find(...selectors) {
    return selectors.map((selector) => this.element.querySelector(selector));
  }

  play() {
    if (this.place >= 1) this.place = 0;
    this.isPlaying = true;
    this.before = performance.now();
    requestAnimationFrame((now) => this.frame(now));
    this.show();
  }

  pause() {
    this.isPlaying = false;
    this.show();
  }

  jump(place) {
    this.place = Math.min(1, Math.max(0, place));
    this.pause();
  }

  step(direction, isLarge = false) {
    const beyond = this.stops(isLarge).filter((at) => direction * (at - this.place) > 1e-10);
    if (beyond.length) this.jump(direction > 0 ? Math.min(...beyond) : Math.max(...beyond));
  }

  frame(now) {
    if (!this.isPlaying) return;
    this.place += (Math.max(0, now - this.before) / 1000) * (this.speed.value / this.scene.seconds);
    this.before = now;
    if (this.place >= 1) {
      this.place = 1;
      this.isPlaying = false;
    }
    this.show();
    requestAnimationFrame((later) => this.frame(later));
  }

  show() {
    this.button.textContent = this.isPlaying ? "Pause" : "Play";
    this.scrub.value = Math.round(this.place * this.scrub.max);
    this.draw();
  }
}
