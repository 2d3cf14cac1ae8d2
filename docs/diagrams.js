// Draws the Mermaid diagrams of a page. `docs/build` puts `mermaid.min.js` beside the built manual.
(() => {
  const blocks = document.querySelectorAll('code.language-mermaid');
  if (!blocks.length) return;

  const script = Object.assign(document.createElement('script'), { src: `${path_to_root}mermaid.min.js` });
  script.onload = async () => {
    mermaid.initialize({
      startOnLoad: false,
      theme: 'neutral',
      sequence: { mirrorActors: false, width: 110, actorMargin: 20 },
    });
    for (const [index, block] of blocks.entries()) {
      const { svg } = await mermaid.render(`diagram-${index}`, block.textContent);
      block.parentElement.replaceWith(
        Object.assign(document.createElement('div'), { className: 'diagram', innerHTML: svg }),
      );
    }
  };
  document.head.append(script);
})();
