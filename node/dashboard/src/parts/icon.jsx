const PATHS = {
  logo: 'M2 3l11 6 4-3 6 2-4 2-3 7-13 4 7-7z',
  overview: 'M4 4h6v9H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 17h6v3H4z',
  traffic: 'M3 20h18M4 15l5-6 4 4 7-9',
  visitors: 'M8 8a4 4 0 108 0 4 4 0 10-8 0M4 21c0-8 16-8 16 0',
  cache: 'M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0',
  requests: 'M4 11a7 7 0 1014 0 7 7 0 10-14 0M16 16l5 5',
  doctor: 'M3 12h4l3-7 4 14 3-7h4',
  logs: 'M4 6h16M4 12h16M4 18h10',
  team: 'M6 8a3 3 0 106 0 3 3 0 10-6 0M2 20c0-7 14-7 14 0M16 5a3 3 0 010 6M18 15c2 1 4 2 4 5',
  tokens: 'M3 15a4 4 0 108 0 4 4 0 10-8 0M10 12l9-8M16 7l3 3',
  audit: 'M3 12a9 9 0 1018 0 9 9 0 10-18 0M12 7v5l3 2',
  services: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1',
  rules: 'M12 3l8 3v6c0 4-3 7-8 9-5-2-8-5-8-9V6z',
  functions: 'M8 7l-5 5 5 5M16 7l5 5-5 5M14 4l-4 16',
  waf: 'M3 5h18v14H3zM3 12h18M12 5v7M8 12v7M16 12v7',
  purges: 'M14 3L5 14h6l-1 7 9-11h-6z',
  network: 'M3 12a9 9 0 1018 0 9 9 0 10-18 0h18M12 3c5 5 5 13 0 18-5-5-5-13 0-18',
  plan: 'M5 3h14v18H5zM9 7h6M9 12h.1M15 12h.1M9 17h.1M15 17h.1',
  certificates: 'M5 11h14v9H5zM8 11V8a4 4 0 018 0v3',
  settings: 'M4 7h16M4 17h16M9 4v6M15 14v6',
  dark: 'M20 14A8 8 0 1110 4a7.5 7.5 0 0010 10z',
  light: 'M8 12a4 4 0 108 0 4 4 0 10-8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1',
  exit: 'M10 4H5v16h5M10 12h10l-4-4m4 4l-4 4',
  next: 'M10 7l5 5-5 5',
};

export const Icon = ({ name }) => (
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    <path d={PATHS[name]} />
  </svg>
);
