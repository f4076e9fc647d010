const PATHS = {
  logo: 'M2 3l11 6 4-3 6 2-4 2-3 7-13 4 7-7z',
  overview: 'M4 4h6v9H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 17h6v3H4z',
  traffic: 'M3 20h18M4 15l5-6 4 4 7-9',
  account: 'M8 8a4 4 0 108 0 4 4 0 10-8 0M4 21c0-8 16-8 16 0',
  team: 'M6 8a3 3 0 106 0 3 3 0 10-6 0M2 20c0-7 14-7 14 0M16 5a3 3 0 010 6M18 15c2 1 4 2 4 5',
  services: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1',
  network: 'M3 12a9 9 0 1018 0 9 9 0 10-18 0h18M12 3c5 5 5 13 0 18-5-5-5-13 0-18',
  settings: 'M4 7h16M4 17h16M9 4v6M15 14v6',
  dark: 'M20 14A8 8 0 1110 4a7.5 7.5 0 0010 10z',
  light: 'M8 12a4 4 0 108 0 4 4 0 10-8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1',
  next: 'M10 7l5 5-5 5',
};

export const Icon = ({ name }) => (
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    <path d={PATHS[name]} />
  </svg>
);
