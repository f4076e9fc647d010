/** Gives the page the theme that the person chose in the dashboard, or else that of the system. */
export function applyTheme() {
  const preferred = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  document.documentElement.dataset.theme = localStorage.getItem('starling-theme') ?? preferred;
}
